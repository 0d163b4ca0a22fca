//! `PUBLISH`.

use state::kv::Key;

use super::{Args, Call};
use crate::{
    errors::Error,
    pubsub::{Kind, notifications},
    views::Abort,
};

/// `PUBLISH` in a script. It counts the receivers on the node that runs the script.
pub(super) fn in_script(call: &mut Call<'_>, args: Args<'_>) -> Result<(), Abort> {
    let receivers = call.redis.hubs.receivers(call.transaction.scope(), args[1]);
    publish(call, args, receivers)
}

/// Adds the message to the transaction, and replies with the number of its `receivers`.
pub(crate) fn publish(call: &mut Call<'_>, args: Args<'_>, receivers: usize) -> Result<(), Abort> {
    let (channel, bytes_max) = (args[1], call.value_bytes_max());
    Kind::Channel.check(channel, bytes_max)?;
    if notifications::is_channel(channel) {
        let text = "channels that begin with __keyspace@ or __keyevent@ are reserved for keyspace notifications";
        return Err(Error::invalid(text.to_owned()).into());
    }
    let too_large = |_| Error::invalid(format!("the message is over {bytes_max} bytes (max_value_size)"));
    let payload = call.value(args[2]).map_err(too_large)?;
    call.transaction.publish(Key::new(channel, bytes_max)?, payload)?;
    call.integer(receivers)
}
