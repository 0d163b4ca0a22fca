//! Tests the decoding of a command's list of writes.

use state::command::{Command, Condition, Eviction, Mode, Writes};

use crate::words::{api_key, put, scope};

#[test]
fn any_number_of_writes_is_decoded_in_order_and_a_cut_list_is_refused() {
    for count in [0, 1, 2, 1_024, 1_025, 3_000] {
        let command = Command::Writes(Writes {
            scope: scope("a"),
            api_key: api_key("a"),
            control_index: 0,
            quota_bytes: None,
            writes: (0..count).map(|at| put(&format!("key{at}"), &format!("value{at}"), Condition::Always)).collect(),
            mode: Mode::Independent(Eviction::Off),
        });
        let bytes = postcard::to_stdvec(&command).unwrap();
        assert_eq!(postcard::from_bytes(&bytes), Ok(command));
        assert!(postcard::from_bytes::<Command>(&bytes[..bytes.len() - 5]).is_err());
    }
}
