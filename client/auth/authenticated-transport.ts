/** A transport wrapper that adds credentials to every call and stream. Loaded only if the client has the `auth` option. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { ErrorDetail } from '../../protocol/gen/tidemark/v1/errors.ts'
import { isPushed } from '../../protocol/grpc/message-stream.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import type { RetryRuntime } from '../../protocol/retry.ts'
import { Session } from './session.ts'
import { isToken } from './token-callback.ts'
import type { CallOptions, Connection, MessageStream, StreamEvents, Transport, UnaryCalls } from '../transport/transport.ts'
import type { AuthOptions } from '../types.ts'

/** How long a stream that failed authentication waits for a new token. */
const REAUTHENTICATION_TIMEOUT_MS = 10_000

/** Wraps `transport` so that every call and stream is authenticated with `auth`. Throws `USAGE` if `auth` is malformed. */
export function withAuthentication(transport: Transport, auth: AuthOptions, runtime: RetryRuntime): Transport {
  checkAuth(auth)
  const session = new Session(runtime, auth)
  const connections = new WeakMap<Connection, AuthenticatedConnection>()
  return {
    connection(address) {
      const inner = transport.connection(address)
      const known = connections.get(inner) ?? new AuthenticatedConnection(inner, session, runtime)
      connections.set(inner, known)
      return known
    },
    close() {
      session.close()
      transport.close()
    },
  }
}

const PASSWORD_OPTIONS: KnownOptions<{ user: string; password: string }> = { user: true, password: true }
const TOKEN_OPTIONS: KnownOptions<{ token: string }> = { token: true }

function checkAuth(auth: AuthOptions): void {
  const usageError = (problem: string): TidemarkError => new TidemarkError('USAGE', problem)
  if (typeof auth !== 'object' || auth === null) throw usageError('auth must be { user, password } or { token }')
  if ('token' in auth) {
    checkKnown(auth, TOKEN_OPTIONS, 'auth with a token')
    if (typeof auth.token !== 'function' && !isToken(auth.token))
      throw usageError('auth.token must be a function, or a non-empty ASCII string without spaces or line breaks')
    return
  }
  checkKnown(auth, PASSWORD_OPTIONS, 'auth')
  if (typeof auth.user !== 'string' || auth.user === '') throw usageError('auth.user is missing')
  if (typeof auth.password !== 'string' || auth.password === '') throw usageError('auth.password is missing')
}

interface StreamResponse {
  readonly error?: ErrorDetail | undefined
  readonly partitions?: readonly { readonly error: ErrorDetail | undefined }[]
}

function authenticationErrorIn(response: StreamResponse): ErrorDetail | undefined {
  return (response.partitions ?? [response]).find(({ error }) => error?.code === 'UNAUTHENTICATED')?.error
}

class AuthenticatedConnection implements Connection {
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
    const remainingMs = (): number => Math.max(1, deadlineMs - clock.monotonic())
    await this.#session.ready(this.#inner, remainingMs())
    const { authorization } = this.#session
    try {
      return await this.#inner.call(name, request, { ...options, timeoutMs: remainingMs(), authorization })
    } catch (caught) {
      const error = TidemarkError.from(caught)
      if (error.code !== 'UNAUTHENTICATED') throw error
      await this.#session.handleRejection(authorization, error, this.#inner, remainingMs())
      return this.#inner.call(name, request, { ...options, timeoutMs: remainingMs(), authorization: this.#session.authorization })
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
   * Opens a stream with the current token. A node closes a stream when the token that opened it expires. To prevent that, the stream is
   * transparently reopened after each token renewal, at a moment when no response is outstanding.
   */
  #open<Out, In extends StreamResponse>(
    events: StreamEvents<In>,
    open: (events: StreamEvents<In>, authorization: string | undefined) => MessageStream<Out>,
  ): MessageStream<Out> {
    const session = this.#session
    let presented = session.authorization
    let outstandingCount = 0
    let isEnded = false
    const closed = async (error: TidemarkError): Promise<void> => {
      if (isEnded) return
      isEnded = true
      const reason = error.code === 'UNAUTHENTICATED' ? await this.#reauthenticate(presented, error) : error
      if (!isClosed) events.closed(reason)
    }
    const own: StreamEvents<In> = {
      message: (message) => {
        if (isEnded) return
        if (isPushed(message)) session.renewWhenDue(this.#inner)
        else outstandingCount--
        const expired = session.canRenew ? authenticationErrorIn(message) : undefined
        if (expired === undefined) {
          events.message(message)
          return
        }
        // The response reports an expired token, but the node has not closed the stream yet. Close it now, which renews the token.
        stream.close()
        void closed(new TidemarkError('UNAUTHENTICATED', expired.message))
      },
      closed: (error) => void closed(error),
    }
    let isClosed = false
    let stream = open(own, presented)
    return {
      send: (message) => {
        if (isEnded) return
        session.renewWhenDue(this.#inner)
        if (outstandingCount === 0 && presented !== session.authorization) {
          stream.close()
          presented = session.authorization
          stream = open(own, presented)
        }
        outstandingCount++
        stream.send(message)
      },
      close: () => {
        isEnded = true
        isClosed = true
        stream.close()
      },
    }
  }

  /** Renews the token. If that succeeds, returns a retriable error so that the caller opens a new stream. */
  async #reauthenticate(presented: string | undefined, error: TidemarkError): Promise<TidemarkError> {
    try {
      await this.#session.handleRejection(presented, error, this.#inner, REAUTHENTICATION_TIMEOUT_MS)
      return new TidemarkError('UNAVAILABLE', 'the stream was closed because its token is no longer valid; the token has been renewed', {
        cause: error,
      })
    } catch (caught) {
      return TidemarkError.from(caught)
    }
  }
}
