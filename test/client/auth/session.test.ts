/** Client authentication with a password, and session renewal. */
import { describe, expect, it } from 'vitest'
import { ScramExchange, type Secrets, secretsOf } from '../../../broker/access/scram-exchange.ts'
import { withAuthentication } from '../../../client/auth/authenticated-transport.ts'
import type { Connection, MessageStream, StreamEvents, Transport } from '../../../client/transport/transport.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { AuthenticateRequest, AuthenticateResponse } from '../../../protocol/gen/tidemark/v1/access.ts'
import { saltPassword, type ScramMechanism } from '../../../protocol/scram.ts'
import { nodeRandom } from '../../../runtime/node.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'

const NOTHING = Buffer.alloc(0)
const HOUR_MS = 3_600_000
const AUTH = { user: 'app', password: 'secret' }

/** A fake node that has the user `app` and issues the tokens 1, 2, 3 … */
class LoginNode implements Transport {
  readonly time = new VirtualTime()
  readonly shown: (string | undefined)[] = []
  readonly streams: { readonly events: StreamEvents<never>; readonly shown: string | undefined; isClosed: boolean }[] = []
  password = 'secret'
  mechanism: ScramMechanism = 'SCRAM-SHA-256'
  isOpen = false
  tokenCount = 0
  /** Modifies authentication responses. */
  falsify = (answer: AuthenticateResponse): AuthenticateResponse => answer
  #exchange: ScramExchange | undefined
  readonly #connection: Connection = {
    call: async (name, request, { authorization }) => {
      if (name === 'authenticate') return this.falsify(await this.#authenticate(request as AuthenticateRequest)) as never
      this.shown.push(authorization)
      if (!this.isOpen && authorization !== `Bearer ${this.tokenCount}`) throw new TidemarkError('UNAUTHENTICATED', 'over')
      return {} as never
    },
    openProduce: (events, shown) => this.#open(events as never, shown),
    openFetch: (events, shown) => this.#open(events as never, shown),
    openWork: (events, shown) => this.#open(events as never, shown),
  }

  connection(): Connection {
    return this.#connection
  }

  close(): void {}

  client(): Connection {
    return withAuthentication(this, AUTH, { clock: this.time, timers: this.time, random: nodeRandom }).connection('x')
  }

  #open(events: StreamEvents<never>, shown: string | undefined): MessageStream<never> {
    const stream = { events, shown, isClosed: false }
    this.streams.push(stream)
    return { send: () => {}, close: () => (stream.isClosed = true) }
  }

  async #authenticate({ step }: AuthenticateRequest): Promise<AuthenticateResponse> {
    const empty = { exchangeId: NOTHING, message: '', token: '', expiresMs: 0, lastsMs: 0 }
    if (this.isOpen) return empty
    if (step?.$case === 'scramStart') {
      const { mechanism, message } = step.value
      const secrets = await secretsFor(mechanism as ScramMechanism, mechanism === this.mechanism ? this.password : 'another')
      this.#exchange = new ScramExchange(
        mechanism as ScramMechanism,
        () => secrets,
        () => nodeRandom.bytes(18).toString('base64'),
      )
      return { ...empty, exchangeId: Buffer.from('1'), message: this.#exchange.begin(message) }
    }
    const message = this.#exchange?.finish(step?.$case === 'scramProof' ? step.value.message : '') ?? ''
    return { ...empty, message, token: `${++this.tokenCount}`, lastsMs: HOUR_MS }
  }
}

async function secretsFor(mechanism: ScramMechanism, password: string): Promise<Secrets> {
  const salt = Buffer.from('salt')
  return secretsOf(mechanism, await saltPassword(mechanism, password, salt, 4096), salt, 4096)
}

const ask = (connection: Connection) => connection.call('describeCluster', {}, { timeoutMs: 1000 })

describe('password authentication', () => {
  it('runs once for concurrent requests, and again halfway through the token lifetime', async () => {
    const node = new LoginNode()
    const client = node.client()
    await Promise.all([ask(client), ask(client), ask(client)])
    expect([node.tokenCount, ...new Set(node.shown)]).toEqual([1, 'Bearer 1'])
    await node.time.advance(HOUR_MS / 2 - 1)
    await ask(client)
    expect(node.tokenCount).toBe(1)
    await node.time.advance(1)
    await ask(client).catch(() => {})
    await expect.poll(() => node.tokenCount).toBe(2)
    await ask(client)
    expect(node.shown.at(-1)).toBe('Bearer 2')
  })

  it('runs again when a node rejects the token, and is not retried if that fails', async () => {
    const node = new LoginNode()
    const client = node.client()
    await ask(client)
    node.tokenCount = 7
    await ask(client)
    expect(node.shown).toEqual(['Bearer 1', 'Bearer 1', 'Bearer 8'])
    node.tokenCount = 9
    node.password = 'another'
    await expect(ask(client)).rejects.toMatchObject({ code: 'UNAUTHENTICATED', message: 'invalid user name or password' })
    expect(node.shown).toHaveLength(4)
  })

  it('works for a user who has a password for one mechanism only', async () => {
    const node = new LoginNode()
    node.mechanism = 'SCRAM-SHA-512'
    await ask(node.client())
    expect(node.shown).toEqual(['Bearer 1'])
  })

  it('sends no token until the node requires authentication', async () => {
    const node = new LoginNode()
    node.isOpen = true
    const client = node.client()
    await ask(client)
    node.isOpen = false
    await ask(client)
    expect(node.shown).toEqual([undefined, undefined, 'Bearer 1'])
  })

  it('S09 S23: fails if the node cannot prove that it has the password, or requests too many or too few iterations', async () => {
    const falsified: ((answer: AuthenticateResponse) => AuthenticateResponse)[] = [
      (answer) => ({ ...answer, message: answer.message.replace(/^v=./, 'v=') }),
      (answer) => ({ ...answer, message: answer.message.replace('i=4096', 'i=999999999') }),
      (answer) => ({ ...answer, message: answer.message.replace('i=4096', 'i=1') }),
      (answer) => ({ ...answer, message: answer.message.replace(/^r=./, 'r=') }),
    ]
    for (const falsify of falsified) {
      const node = new LoginNode()
      node.falsify = falsify
      await expect(ask(node.client())).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
      expect(node.shown).toEqual([])
    }
  })
})

describe('a stream', () => {
  const open = (client: Connection) => {
    const ends: string[] = []
    const stream = client.openProduce({ message: () => {}, closed: ({ code, retriable }) => ends.push(`${code} ${retriable}`) })
    return { ends, send: () => stream.send({} as never) }
  }

  it('is replaced after a token renewal, once no response is outstanding', async () => {
    const node = new LoginNode()
    const client = node.client()
    await ask(client)
    const { send } = open(client)
    send()
    await node.time.advance(HOUR_MS / 2)
    await ask(client).catch(() => {})
    await expect.poll(() => node.tokenCount).toBe(2)
    await ask(client)
    send()
    expect(node.streams).toHaveLength(1)
    for (let answers = 0; answers < 2; answers++) node.streams[0]?.events.message({} as never)
    send()
    expect(node.streams).toMatchObject([
      { shown: 'Bearer 1', isClosed: true },
      { shown: 'Bearer 2', isClosed: false },
    ])
  })

  it('that is rejected ends with a retriable error, or with a permanent one if the password is wrong', async () => {
    const node = new LoginNode()
    const client = node.client()
    await ask(client)
    const [one, two] = [open(client), open(client)]
    node.streams[0]?.events.closed(new TidemarkError('UNAUTHENTICATED'))
    await expect.poll(() => one.ends).toEqual(['UNAVAILABLE true'])
    node.password = 'another'
    const three = open(client)
    node.streams[2]?.events.closed(new TidemarkError('UNAUTHENTICATED'))
    await expect.poll(() => three.ends).toEqual(['UNAUTHENTICATED false'])
    node.streams[1]?.events.closed(new TidemarkError('UNAUTHENTICATED'))
    await expect.poll(() => two.ends).toEqual(['UNAVAILABLE true'])
  })
})

it('renews the token during pushed responses, and reopens the stream only after the last response', async () => {
  const node = new LoginNode()
  const connection = node.client()
  await ask(connection)
  const stream = connection.openFetch({ message: () => {}, closed: () => {} })
  const respond = (pushed: boolean): void => node.streams[0]?.events.message({ partitions: [], pushed } as never)
  stream.send({} as never)
  await node.time.advance(HOUR_MS / 2)
  respond(true)
  await expect.poll(() => node.tokenCount).toBe(2)
  await ask(connection)
  stream.send({} as never)
  expect(node.streams).toHaveLength(1)
  respond(false)
  respond(false)
  stream.send({} as never)
  expect(node.streams.map(({ shown }) => shown)).toEqual(['Bearer 1', 'Bearer 2'])
})
