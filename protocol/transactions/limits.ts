/** The limits and intervals of transactions on which clients and nodes must agree. */

/** The highest epoch that a transaction may use. Its marker carries the next epoch, which must still fit into 16 bits. */
export const TRANSACTION_EPOCH_MAX = 32_766

/** Maximum number of partitions, consumer groups and queue partitions in one transaction. */
export const PARTICIPANTS_MAX = 10_000

/** How often the client library sends a heartbeat for an open transaction. */
export const TRANSACTION_HEARTBEAT_MS = 2000

/** The coordinator aborts a transaction of the client library after this long without a heartbeat. */
export const TRANSACTION_SILENCE_MS = 8000

/** A producer of the client library expires after this long without a transaction. */
export const LIBRARY_PRODUCER_EXPIRY_MS = 3_600_000
