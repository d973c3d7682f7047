/**
 * The interface between the test driver and a Kafka client. To add a client, add a row to `clients.ts` and a program that is started as
 *
 *     PROGRAM… BOOTSTRAP COMMAND ARGUMENTS…
 *
 * BOOTSTRAP is a comma-separated list of `host:port`, some of which may be down. Input and output are UTF-8 lines of tab-separated fields.
 *
 * - `produce TOPIC` sends each input line `key value` as it arrives, partitioned by key, and retries on errors. It exits when all in-sync
 *   replicas have acknowledged all records.
 * - `offer idempotent|pipelined TOPIC` (only kafkajs) sends the input lines concurrently with short timeouts, and prints the acknowledged ones.
 * - `fetch TOPIC COUNT` reads all partitions from the beginning without a group, and prints `partition offset key value` for COUNT records.
 * - `group TOPIC GROUP COUNT` joins the group, prints COUNT records from its committed offsets, commits exactly those records, and leaves.
 * - `share TOPIC GROUP` joins the share group, prints and accepts each record until its input ends, and leaves.
 * - `copy ID INPUT OUTPUT` initializes the transactional id, prints `ready`, and joins the group with the same id. For each few records of
 *   INPUT, it commits a transaction with their copies and offsets, and aborts another one with one record. It prints `written` before each
 *   commit, and runs until it is killed or an error occurs.
 * - `create TOPIC PARTITIONS` and `delete TOPIC` exit when the operation is complete.
 * - `topics` prints `name partitions` for each topic.
 *
 * The environment variable `KAFKA_SETTINGS` holds settings for the client library, such as credentials, in the format given in
 * `sasl-settings.ts`.
 *
 * The program exits with status 0 on success, and otherwise prints the reason to standard error. It flushes each line immediately. Timeouts
 * and verification are left to `drive.ts`.
 */
export interface KafkaClient {
  readonly name: string
  /** The version that `install` installs. This is the only place that pins it. */
  readonly version: string
  /** The features that the client supports in addition to `produce` and `fetch`. */
  readonly can: readonly ('group' | 'share' | 'admin' | 'transactions')[]
  /** True if the client's producer writes each record once and in order across a failover. Other producers may write duplicates. */
  readonly isIdempotent: boolean
  /** The files and folders, relative to this file, that `install` builds from. A change triggers a reinstall. */
  readonly sources?: readonly string[]
  /** Installs the program and its dependencies in an empty directory. Rejects with `MissingTool` if a required toolchain is missing. */
  install(directory: string): Promise<void>
  /** The command that starts the program. */
  program(directory: string): readonly string[]
}
