/** Code that all client processes share: each takes one JSON argument, writes a history, and shuts down cleanly on SIGTERM. */
import { connect, type Tidemark, TidemarkError } from '../../client/index.ts'
import { HistoryFile, type Happened, type KafkaLibrary } from './history.ts'

/** The JSON argument of a client process. */
export interface ClientSettings {
  readonly role: 'producer' | 'worker' | 'reader' | 'member' | 'keeper' | 'registrar' | 'observer' | 'receiver'
  /** Zero-based index among the clients of this role. It selects the client's options. */
  readonly index: number
  readonly name: string
  /** The incarnation number: 1 at the first start of the process, and incremented at each restart. */
  readonly life: number
  readonly addresses: readonly string[]
  readonly topic: string
  /** The consumer group to join, if the role is `member`. */
  readonly group: string
  readonly groups: readonly string[]
  /** Directory in which the client writes its history file. */
  readonly history: string
  /** The send rate, if the client produces records. */
  readonly recordsPerSecond: number
  /** The Kafka client library to use. Omitted for tidemark and HTTP clients. */
  readonly library?: KafkaLibrary
  /** Host and port of the webhook receiver. */
  readonly webhookAddress?: string
  /** Authentication token. Without one, the client is anonymous. */
  readonly token?: string
  /** The rack from whose replicas the client reads. Empty or omitted: it reads from leaders. */
  readonly rack?: string
}

export interface Life {
  readonly settings: ClientSettings
  /** The client's name and incarnation number, such as `producer-1.3` for the third start of `producer-1`. */
  readonly process: string
  readonly history: HistoryFile
  /** Aborts on SIGTERM. */
  readonly stop: AbortSignal
  nextId(): number
}

/** The context of one start of a client process, with a connected tidemark client. */
export interface TidemarkLife extends Life {
  readonly tm: Tidemark
}

/** Connects a tidemark client and runs `work`. `start` is the first entry of the history. */
export function live(settings: ClientSettings, start: Happened, work: (life: TidemarkLife) => Promise<void>): Promise<void> {
  return lead(settings, start, async (life) => {
    const tm = await reach(settings, life.stop)
    await work({ ...life, tm })
    await tm.close()
  })
}

export async function lead(settings: ClientSettings, start: Happened, work: (life: Life) => Promise<void>): Promise<void> {
  const process_ = `${settings.name}.${settings.life}`
  const history = new HistoryFile(settings.history, process_)
  history.write(start)
  const stop = new AbortController()
  process.on('SIGTERM', () => stop.abort())
  process.stdin.on('end', () => process.exit(1)).resume()
  let id = 0
  try {
    await work({ settings, process: process_, history, stop: stop.signal, nextId: () => ++id })
    history.write({ op: 'stop' })
  } catch (error) {
    if (stop.signal.aborted) history.write({ op: 'stop' })
    else {
      history.write({ op: 'die', error: describe(error) })
      process.exitCode = 1
    }
  }
  history.close()
  process.exit()
}

/** Connects to the cluster. Retries until a node responds, because a client may start during any fault. */
async function reach({ addresses, name, token, rack }: ClientSettings, signal: AbortSignal): Promise<Tidemark> {
  for (;;) {
    try {
      return await connect([...addresses], {
        clientId: name,
        rack,
        connectTimeout: '30s',
        signal,
        ...(token !== undefined && { auth: { token } }),
      })
    } catch (error) {
      if (signal.aborted || !TidemarkError.from(error).retriable) throw error
    }
  }
}

export function describe(error: unknown): string {
  const { code, message } = TidemarkError.from(error)
  return `${code}: ${message}`
}

/** Classifies an error for the history: `fail` if the operation definitely had no effect, and `info` if its outcome is unknown. */
export function endingOf(error: TidemarkError): 'fail' | 'info' {
  return error.outcome === 'failed' ? 'fail' : 'info'
}

export function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal?.aborted) return resolve()
    const done = (): void => {
      clearTimeout(timer)
      signal?.removeEventListener('abort', done)
      resolve()
    }
    const timer = setTimeout(done, ms)
    signal?.addEventListener('abort', done, { once: true })
  })
}
