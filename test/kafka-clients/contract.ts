/**
 * How a client of Kafka's protocol is plugged in: a row in `clients.ts` and a program, which is started as
 *
 *     WORDS… BOOTSTRAP COMMAND ARGUMENTS…
 *
 * BOOTSTRAP is `host:port`, or several with commas; some of them may be dead. One tab separates fields, a line ends with `\n`, text is UTF-8.
 *
 * | command | what the program does |
 * |---|---|
 * | `produce TOPIC` | sends each line `key value` of its input when it comes, those of a key to one partition, and retries as somebody who wants to lose nothing; ends when all are acknowledged by all replicas in sync |
 * | `fetch TOPIC COUNT` | reads all partitions from the beginning, without a group; prints `partition offset key value` for COUNT records |
 * | `group TOPIC GROUP COUNT` | the same as a member of a group: goes on where the group is, prints COUNT records, commits exactly what it printed, leaves |
 * | `share TOPIC GROUP` | takes records as a member of a share group, prints them as above and accepts each, until its input ends; leaves |
 * | `create TOPIC PARTITIONS`, `delete TOPIC` | ends when that is done |
 * | `topics` | prints `name partitions` for each topic |
 *
 * The variable `KAFKA_SETTINGS` has settings of its client library, such as how to log in, in the form that `log-ins.ts` gives them.
 *
 * It ends with 0 when it has done so, and else with a reason on standard error. It waits as long as it takes, writes each line at once, and
 * compares nothing: all that is the business of `drive.ts`.
 */
export interface KafkaClient {
  readonly name: string
  /** The version that `install` installs. It stands nowhere else. */
  readonly version: string
  /** What it can do beside `produce` and `fetch`. */
  readonly can: readonly ('group' | 'share' | 'admin')[]
  /** Its producer writes each record once and in order, also when a leader dies. Others may write copies then. */
  readonly isIdempotent: boolean
  /** Files and folders beside this file that `install` builds from. When they change it is done again. */
  readonly sources?: readonly string[]
  /** Puts into an empty directory what the program needs. Rejects with `MissingTool` where the machine cannot. */
  install(directory: string): Promise<void>
  /** The words that start the program. */
  program(directory: string): readonly string[]
}
