/** A transport whose calls and streams show who calls. Loaded only by clients that log in. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { ErrorDetail } from '../../protocol/gen/tidemark/v1/errors.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import type { RetryRuntime } from '../../protocol/retry.ts'
import { Session } from './session.ts'
import { isToken } from './token-callback.ts'
import type { CallOptions, Connection, MessageStream, StreamEvents, Transport, UnaryCalls } from '../transport/transport.ts'
import type { AuthOptions } from '../types.ts'

/** How long a stream that was refused waits for another token. */
const LOG_IN_MAX_MS = 10_000

/** Throws `USAGE` for `auth` that nobody could log in with. */
export function logIn(transport: Transport, auth: AuthOptions, runtime: RetryRuntime): Transport {
  checkAuth(auth)
  const session = new Session(runtime, auth)
  const connections = new WeakMap<Connection, LoggedInConnection>()
  return {
    connection(address) {
      const inner = transport.connection(address)
      const known = connections.get(inner) ?? new LoggedInConnection(inner, session, runtime)
      connections.set(inner, known)
      return known
    },
    close() {
      session.close()
      transport.close()
    },
  }
}

const BY_PASSWORD: KnownOptions<{ user: string; password: string }> = { user: true, password: true }
const BY_TOKEN: KnownOptions<{ token: string }> = { token: true }

function checkAuth(auth: AuthOptions): void {
  const wrong = (problem: string): TidemarkError => new TidemarkError('USAGE', problem)
  if (typeof auth !== 'object' || auth === null) throw wrong('auth is { user, password } or { token }')
  if ('token' in auth) {
    checkKnown(auth, BY_TOKEN, 'auth with a token')
    if (typeof auth.token !== 'function' && !isToken(auth.token))
      throw wrong('auth.token is no token: it has no spaces, line ends or letters beyond ASCII')
    return
  }
  checkKnown(auth, BY_PASSWORD, 'auth')
  if (typeof auth.user !== 'string' || auth.user === '') throw wrong('auth.user is missing')
  if (typeof auth.password !== 'string' || auth.password === '') throw wrong('auth.password is missing')
}

interface StreamResponse {
  readonly error?: ErrorDetail | undefined
  readonly partitions?: readonly { readonly error: ErrorDetail | undefined }[]
}

function authenticationErrorIn(response: StreamResponse): ErrorDetail | undefined {
  return (response.partitions ?? [response]).find(({ error }) => error?.code === 'UNAUTHENTICATED')?.error
}

class LoggedInConnection implements Connection {
  readonly #inner: Connection
  readonly #session: Session
  readonly #runtime: RetryRuntime

  constructor(inner: Connection, session: Session, runtime: RetryRuntime) {
    this.#inner = inner
    this.#session = session
    this.#runtime = runtime
  }

  async call<Name extends keyof UnaryCalls>(name: Name, request: UnaryCalls[Name][0], options: CallOptions): Promise<UnaryCalls[Name][1]> {
    const { clock } = this.#runtime
    const deadlineMs = clock.monotonic() + options.timeoutMs
    const leftMs = (): number => Math.max(1, deadlineMs - clock.monotonic())
    await this.#session.ready(this.#inner, leftMs())
    const { authorization } = this.#session
    try {
      return await this.#inner.call(name, request, { ...options, timeoutMs: leftMs(), authorization })
    } catch (caught) {
      const error = TidemarkError.from(caught)
      if (error.code !== 'UNAUTHENTICATED') throw error
      await this.#session.refused(authorization, error, this.#inner, leftMs())
      return this.#inner.call(name, request, { ...options, timeoutMs: leftMs(), authorization: this.#session.authorization })
    }
  }

  openProduce(events: Parameters<Connection['openProduce']>[0]): ReturnType<Connection['openProduce']> {
    return this.#open(events, (own, authorization) => this.#inner.openProduce(own, authorization))
  }

  openFetch(events: Parameters<Connection['openFetch']>[0]): ReturnType<Connection['openFetch']> {
    return this.#open(events, (own, authorization) => this.#inner.openFetch(own, authorization))
  }

  openWork(events: Parameters<Connection['openWork']>[0]): ReturnType<Connection['openWork']> {
    return this.#open(events, (own, authorization) => this.#inner.openWork(own, authorization))
  }

  /**
   * A stream ends with the token that it was opened with. So that nobody notices, another one takes its place after a renewal, in a moment
   * in which no answer is awaited.
   */
  #open<Out, In extends StreamResponse>(
    events: StreamEvents<In>,
    open: (events: StreamEvents<In>, authorization: string | undefined) => MessageStream<Out>,
  ): MessageStream<Out> {
    const session = this.#session
    let shown = session.authorization
    let awaitedCount = 0
    let isOver = false
    const closed = async (error: TidemarkError): Promise<void> => {
      if (isOver) return
      isOver = true
      const why = error.code === 'UNAUTHENTICATED' ? await this.#afterRefusal(shown, error) : error
      if (!isClosed) events.closed(why)
    }
    const own: StreamEvents<In> = {
      message: (message) => {
        if (isOver) return
        awaitedCount--
        const expired = session.canRenew ? authenticationErrorIn(message) : undefined
        if (expired === undefined) {
          events.message(message)
          return
        }
        // The token expired before the node got to close the stream.
        stream.close()
        void closed(new TidemarkError('UNAUTHENTICATED', expired.message))
      },
      closed: (error) => void closed(error),
    }
    let isClosed = false
    let stream = open(own, shown)
    return {
      send: (message) => {
        if (isOver) return
        session.renewWhenDue(this.#inner)
        if (awaitedCount === 0 && shown !== session.authorization) {
          stream.close()
          shown = session.authorization
          stream = open(own, shown)
        }
        awaitedCount++
        stream.send(message)
      },
      close: () => {
        isOver = true
        isClosed = true
        stream.close()
      },
    }
  }

  /** With another token the next stream will be let in. */
  async #afterRefusal(shown: string | undefined, error: TidemarkError): Promise<TidemarkError> {
    try {
      await this.#session.refused(shown, error, this.#inner, LOG_IN_MAX_MS)
      return new TidemarkError('UNAVAILABLE', 'the stream ended with the log-in, which was renewed', { cause: error })
    } catch (caught) {
      return TidemarkError.from(caught)
    }
  }
}
