//! The library that a client names with `CLIENT SETINFO`, and the one table of the libraries that a node treats differently.

/// What a library is known to do. An unknown library may give up after a second and send its command again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Habits {
    /// It waits long for a script's reply, and does not repeat the script after an error.
    pub awaits_scripts: bool,
    /// If it can find another node, it does the same for a transaction without WATCH, and for a blocking pop beyond its timeout.
    pub awaits_transactions_and_pops: bool,
    /// It asks the next Sentinel at once after an empty list of masters, but retries a closed connection for seconds.
    pub retries_closed_sentinels: bool,
}

const NONE: Habits =
    Habits { awaits_scripts: false, awaits_transactions_and_pops: false, retries_closed_sentinels: false };

/// By the start of the name, because a framework may append its own.
const KNOWN: [(&str, Habits); 2] = [
    // BullMQ takes an error in the script that completes a job for a failure of the job.
    ("ioredis", Habits { awaits_scripts: true, ..NONE }),
    // A Celery worker exits at an error in the transaction that acknowledges a job.
    ("redis-py", Habits { awaits_transactions_and_pops: true, retries_closed_sentinels: true, ..NONE }),
];

/// A connection's library.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientLibrary {
    name: String,
    habits: Habits,
    /// `LIB-VER`
    pub version: String,
}

impl ClientLibrary {
    /// `LIB-NAME`
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Takes the name from the handshake, and looks up its habits.
    pub fn set_name(&mut self, name: &str) {
        name.clone_into(&mut self.name);
        self.habits = KNOWN.iter().find(|(start, _)| name.starts_with(start)).map_or(NONE, |(_, habits)| *habits);
    }

    /// What the library is known to do.
    pub fn habits(&self) -> Habits {
        self.habits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_habits_follow_the_start_of_the_latest_name() {
        let mut library = ClientLibrary::default();
        library.set_name("redis-py(django-redis_v6)");
        assert!(library.habits().awaits_transactions_and_pops && !library.habits().awaits_scripts);
        library.set_name("go-redis(ioredis)");
        assert_eq!(library.habits(), Habits::default());
    }
}
