//! Imports a file. A record with a number goes into that database, and any other into the store that the command names.

use std::{
    cell::{Cell, OnceCell},
    fs::{self, File},
    io::{self, BufReader, Read, stdin},
    rc::Rc,
};

use insidb_client::{Client, Keyspace, Store};
use terminal::failure::{Exit, Failure};
use terminal::output::Output;

use super::{importer::Importer, options::Options};
use crate::records::{Finding, Format, Records};
use crate::routes::{Layout, Route, is_unnamed, lacks_database};

pub(super) async fn import<S: Keyspace>(
    (path, format): (&str, Option<Format>),
    (client, store): (&Client, &Store<S>),
    options: Options,
    out: &mut Output,
) -> Result<Exit, Failure> {
    let routes = OnceCell::new();
    let mut importer = Importer::new(store, options, out);
    let read = async {
        if !is_unnamed(store) && path != "-" && fs::metadata(path).is_ok_and(|file| file.is_file()) {
            refuse_databases(&mut Input::open(path, format)?.records)?;
        }
        let mut input = Input::open(path, format)?;
        let read = input.copy((client, store), &routes, &mut importer).await;
        if input.bytes.get() == 0 {
            importer.warn("the input is empty. If it comes from a pipe, check the command before it")?;
        }
        // After an error, the findings still apply to the keys that were imported before it.
        for Finding { text, is_loss } in input.records.findings() {
            if is_loss { importer.report_loss(&text) } else { importer.warn(&text) }?;
        }
        read
    };
    let read = read.await;
    importer.finish(read).await
}

/// Refuses a file with numbered databases before anything is written. The import itself reports any other fault.
fn refuse_databases(records: &mut Records) -> Result<(), Failure> {
    while let Ok(Some((_, record))) = records.read() {
        record.database.map_or(Ok(()), |number| Err(mixed_databases(number)))?;
    }
    Ok(())
}

fn mixed_databases(number: u8) -> Failure {
    let hint = "leave out --database and `cache`, so that each database keeps its number. Or export one database with --database";
    Failure::usage(
        format!("the input has keys for database {number}, and the command names one place for all keys"),
        hint,
    )
}

struct Input {
    records: Records,
    /// The bytes that are read, and the size of a regular file.
    bytes: Rc<Cell<u64>>,
    size: Option<u64>,
}

impl Input {
    fn open(path: &str, format: Option<Format>) -> Result<Self, Failure> {
        let (file, size): (Box<dyn Read>, _) = if path == "-" {
            (Box::new(stdin()), None)
        } else {
            let file = File::open(path);
            let file =
                file.map_err(|error| Failure::usage(format!("cannot read {path}: {error}"), "check the path"))?;
            let size = file.metadata().ok().map(|metadata| metadata.len()).filter(|bytes| *bytes > 0);
            (Box::new(file), size)
        };
        let bytes = Rc::default();
        let records = Records::open(Box::new(BufReader::new(Counted { file, bytes: Rc::clone(&bytes) })), format)?;
        Ok(Self { records, bytes, size })
    }

    /// The first record with a number fills `routes`.
    async fn copy<'a, S: Keyspace>(
        &mut self,
        (client, store): (&Client, &'a Store<S>),
        routes: &'a OnceCell<Vec<Route<S>>>,
        importer: &mut Importer<'a, S>,
    ) -> Result<(), Failure> {
        let (mut database, mut is_volatile) = (None, false);
        while let Some((number, record)) = self.records.read()? {
            if record.failed.is_some() {
                let hint =
                    "see the error of the export or extract, and run it again. To accept the gaps, remove this line";
                return Err(Failure::usage(
                    format!("line {number}: the export has failed, so the input is incomplete"),
                    hint,
                ));
            }
            if record.database != database {
                importer.check_finished()?;
                let route = match record.database {
                    Some(number) if !is_unnamed(store) => return Err(mixed_databases(number)),
                    Some(number) => Some(route_to(number, (client, store), routes).await?),
                    None => None,
                };
                route.and_then(|route| route.warning.as_ref()).map_or(Ok(()), |warning| importer.warn(warning))?;
                let was_volatile = is_volatile;
                (database, is_volatile) = (record.database, route.is_some_and(|route| route.is_volatile));
                importer.turn_to(route.map_or(store, |route| &route.store), is_volatile != was_volatile).await?;
            }
            importer.share = self.size.map(|size| (self.bytes.get(), size));
            importer.add(Some((self.records.unit(), number)), record).await?;
        }
        Ok(())
    }
}

async fn route_to<'a, S: Keyspace>(
    number: u8,
    (client, store): (&Client, &Store<S>),
    routes: &'a OnceCell<Vec<Route<S>>>,
) -> Result<&'a Route<S>, Failure> {
    let routes = match routes.get() {
        Some(routes) => routes,
        None => {
            let layout = Layout::of(client, true).await?;
            routes.get_or_init(|| layout.all(store))
        }
    };
    let route = routes.iter().find(|route| route.database == u32::from(number));
    route.ok_or_else(|| lacks_database(number.into(), routes.len()))
}

/// Counts the bytes that are read, for the progress bar.
struct Counted {
    file: Box<dyn Read>,
    bytes: Rc<Cell<u64>>,
}

impl Read for Counted {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer).inspect(|read| self.bytes.update(|bytes| bytes + *read as u64))
    }
}
