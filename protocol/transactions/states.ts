/** The states of a transactional producer, as the admin API reports them. */

/** `empty`: no transaction since the producer was initialized. `committing` and `aborting`: a participant has not applied the outcome yet. */
export const TRANSACTION_STATES = ['empty', 'open', 'committing', 'aborting', 'committed', 'aborted'] as const
/** The state of a producer's current or last transaction. */
export type TransactionState = (typeof TRANSACTION_STATES)[number]

/** The states in which a transaction can block read-committed consumers. */
export const UNFINISHED_STATES: readonly TransactionState[] = ['open', 'committing', 'aborting']
