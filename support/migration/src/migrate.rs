//! Runs the numbered steps that bring a database to the current version.

use redb::{CommitError, Database, TransactionError, WriteTransaction};

/// Changes a database from one version to the next.
pub type Step<E> = fn(&WriteTransaction) -> Result<(), E>;

/// Runs the steps that a database of version `found` lacks. `steps[0]` leads from version 1 to 2.
///
/// Each step shares one durable transaction with `set_version`. So after a crash or on a full disk,
/// the database has the whole version before or after the step, and the next call continues there.
/// redb writes the pages of a large transaction early, so its cache bounds their memory.
///
/// # Errors
/// The error of the first step or commit that fails.
pub fn migrate<E: From<TransactionError> + From<CommitError>>(
    database: &Database,
    found: u32,
    steps: &[Step<E>],
    set_version: impl Fn(&WriteTransaction, u32) -> Result<(), E>,
) -> Result<(), E> {
    for (version, step) in (2..).zip(steps).filter(|(version, _)| *version > found) {
        let mut transaction = database.begin_write()?;
        // Without this, opening the database after a crash reads the whole file.
        transaction.set_quick_repair(true);
        step(&transaction)?;
        set_version(&transaction, version)?;
        transaction.commit()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use redb::{
        Error, ReadableDatabase as _, ReadableTable as _, TableDefinition,
        backends::InMemoryBackend,
    };

    use super::*;

    const TEXT: TableDefinition<'_, (), String> = TableDefinition::new("text");

    fn append(transaction: &WriteTransaction, text: &str) -> Result<(), Error> {
        let mut table = transaction.open_table(TEXT)?;
        let old = table.get(())?.map(|old| old.value()).unwrap_or_default();
        table.insert((), old + text)?;
        Ok(())
    }

    #[test]
    fn a_failed_step_leaves_the_version_before_it() {
        let database = Database::builder().create_with_backend(InMemoryBackend::new()).unwrap();
        let run = |found, steps: &[Step<Error>]| {
            let result = migrate(&database, found, steps, |it, to| append(it, &to.to_string()));
            let table = database.begin_read().unwrap().open_table(TEXT).unwrap();
            (result.is_ok(), table.get(()).unwrap().unwrap().value())
        };
        let [a, b, c]: [Step<Error>; 3] =
            [|it| append(it, "a"), |it| append(it, "b"), |it| append(it, "c")];
        let fails: Step<Error> = |it| append(it, "half").and(Err(Error::PreviousIo));
        assert_eq!(run(1, &[a, fails, c]), (false, "a2".into()));
        assert_eq!(run(2, &[a, b, c]), (true, "a2b3c4".into()));
        assert_eq!(run(4, &[a, b, c]), (true, "a2b3c4".into()));
    }
}
