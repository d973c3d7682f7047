/** Connects a command to its cluster and handles interrupts. */
import type { Tidemark } from '../../client/index.ts'
import { durationOf } from '../terminal/arguments.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { onInterrupt } from '../terminal/interrupts.ts'
import { type AuthFlags, readCredentials } from './auth-options.ts'
import { note, type OutputFormat } from '../terminal/output.ts'
import { readTlsFiles, type TlsFlags, tlsFilesOf } from './tls-options.ts'

/** Options accepted by every command. */
export interface GlobalOptions extends TlsFlags, AuthFlags {
  readonly bootstrap: string
  readonly output: OutputFormat
  readonly yes?: boolean
  readonly debug?: boolean
  /** Disables prompts, so a missing password is an error. */
  readonly isSilent?: boolean
  /** Request timeout, such as `30s`. */
  readonly timeout: string
}

/** Commands that do not use a saved context (connection settings), and so must not fail if the context is missing or invalid. */
export const COMMANDS_WITHOUT_CONTEXT: ReadonlySet<string> = new Set([
  'dev',
  'serve',
  'quorum',
  'log',
  'config',
  'cert',
  'context',
  'completion',
  'version',
])

export const BOOTSTRAP_DEFAULT = '127.0.0.1:9092'

/** The maximum time to wait for a connection. It is short so that a command fails quickly when no node is running. */
const CONNECT_TIMEOUT_MS = 5000

/** Connects, calls `work`, and closes the connection even if `work` throws. */
export async function withClient<T>(options: GlobalOptions, work: (tm: Tidemark) => Promise<T>): Promise<T> {
  const timeout = durationOf(options.timeout, '--timeout')
  const tls = readTlsFiles(tlsFilesOf(options))
  const auth = await readCredentials(options, options.isSilent !== true)
  const { connect } = await import('../../client/index.ts')
  const connectTimeout = Math.min(timeout, CONNECT_TIMEOUT_MS)
  const tm = await connect(options.bootstrap, { requestTimeout: timeout, connectTimeout, tls, ...(auth !== undefined && { auth }) })
  try {
    return await work(tm)
  } finally {
    await tm.close()
  }
}

/**
 * How long a command may keep running after an interrupt, or after standard output is closed. It uses the time to finish in-flight records,
 * commit, and leave its group.
 */
export const INTERRUPT_GRACE_MS = 1000

/**
 * Returns a signal that aborts on the first Ctrl-C or SIGTERM. The process then exits within the grace period even if the cluster does not
 * respond. A second Ctrl-C exits immediately.
 */
export function interruptSignal(): AbortSignal {
  const abort = new AbortController()
  onInterrupt(() => {
    setTimeout(() => {
      note(`interrupted; some operations did not finish within ${INTERRUPT_GRACE_MS / 1000} s`)
      process.exit(EXIT.interrupted)
    }, INTERRUPT_GRACE_MS).unref()
    abort.abort()
  })
  return abort.signal
}
