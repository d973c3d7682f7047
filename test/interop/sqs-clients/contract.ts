/**
 * The contract of a framework's test program. It gets the endpoint and the access key from the standard AWS environment variables, and the
 * name of an existing queue from `QUEUE`. Its only argument is a command:
 *
 * - `send` sends each line of its standard input as a task, and prints `sent TASK`, or `failed TASK` if the framework reports an error.
 * - `work` runs tasks until it is killed, and prints `done TASK` before each acknowledgement.
 *
 * A task's name starts with its kind:
 *
 * - `plain` succeeds.
 * - `delayed` is sent with a delay of two seconds.
 * - `retried` fails on its first attempt.
 * - `stalled` prints `stalled TASK` and blocks forever, if the file that `STALL_FILE` names exists.
 */
import type { Installable } from '../kafka-clients/install.ts'

export const DELAY_MS = 2000

export interface SqsClient extends Installable {
  /** Makes the client in `directory` trust the CA, and returns its command, which may start with `NAME=value` environment entries. */
  prepare(directory: string, caFile: string): Promise<readonly string[]>
}
