/** Finds the cluster that a command is meant for, and connects to it. */
import type { Tidemark } from '../../client/index.ts'
import { durationOf } from '../terminal/arguments.ts'
import { EXIT } from '../terminal/exit-codes.ts'
import { onInterrupt } from '../terminal/interrupts.ts'
import { type LoginFlags, readLogin } from './auth-options.ts'
import { note, type OutputFormat } from '../terminal/output.ts'
import { readTlsFiles, type TlsFlags, tlsFilesOf } from './tls-options.ts'

/** The options that all commands have. */
export interface GlobalOptions extends TlsFlags, LoginFlags {
  readonly bootstrap: string
  readonly output: OutputFormat
  readonly yes?: boolean
  readonly debug?: boolean
  /** Nobody looks at the terminal: a missing password is an error. */
  readonly isSilent?: boolean
  /** How long one command may take, such as `30s`. */
  readonly timeout: string
}

/** Commands that a damaged or missing context must not stop. */
export const TALKS_TO_NOBODY: ReadonlySet<string> = new Set([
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

/** Short, because nobody wants to wait longer only to learn that no node runs. */
const CONNECT_MAX_MS = 5000

/** Connects, calls `work`, and closes the connection in any case. */
export async function withClient<T>(options: GlobalOptions, work: (tm: Tidemark) => Promise<T>): Promise<T> {
  const timeout = durationOf(options.timeout, '--timeout')
  const tls = readTlsFiles(tlsFilesOf(options))
  const auth = await readLogin(options, options.isSilent !== true)
  const { connect } = await import('../../client/index.ts')
  const connectTimeout = Math.min(timeout, CONNECT_MAX_MS)
  const tm = await connect(options.bootstrap, { requestTimeout: timeout, connectTimeout, tls, ...(auth !== undefined && { auth }) })
  try {
    return await work(tm)
  } finally {
    await tm.close()
  }
}

/** How long work may go on after an interrupt, or when nobody reads the output: a commit, the farewell to a group, records under way. */
export const INTERRUPTED_MAX_MS = 1000

/**
 * Aborts at the first Ctrl-C or SIGTERM. The process then ends soon, whether or not the cluster answers. A second Ctrl-C ends it at once.
 */
export function interruptSignal(): AbortSignal {
  const abort = new AbortController()
  onInterrupt(() => {
    setTimeout(() => {
      note(`interrupted; not everything that was under way came to its end within ${INTERRUPTED_MAX_MS / 1000} s`)
      process.exit(EXIT.interrupted)
    }, INTERRUPTED_MAX_MS).unref()
    abort.abort()
  })
  return abort.signal
}
