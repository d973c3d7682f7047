/** The drivers of AMQP, with amqplib, and of STOMP, over TCP and WebSocket. */
import { type Channel, type ChannelModel, connect } from 'amqplib'
import { StompClient, type StompFrame, type StompHeaders } from '../../../test/support/stomp-client.ts'
import { type Cell, countValues, DELAY_SECONDS, type Interface, inLanes, repeat, transactionTopics } from './cell.ts'

const DELAY_EXCHANGE = 'delays'
const DELAY_HEADER = { 'x-delay': String(DELAY_SECONDS * 1000) }
const [TX_SELECT, TX_SELECT_OK, TX_COMMIT, TX_COMMIT_OK] = [0x5a000a, 0x5a000b, 0x5a0014, 0x5a0015]

/** amqplib has no methods for transactions, but can send their frames. */
type RawChannel = Channel & { rpc(method: number, fields: object, response: number): Promise<unknown> }

const windowOf = ({ lanes, batchSize }: Cell): number => lanes * batchSize

async function withAmqp(port: number, use: (connection: ChannelModel) => Promise<void>): Promise<void> {
  const connection = await connect(`amqp://127.0.0.1:${port}`, { noDelay: true })
  await use(connection)
  await connection.close()
}

const queues = {
  createTopic: (port: number, queue: string) =>
    withAmqp(port, async (connection) => {
      const channel = await connection.createChannel()
      await channel.assertQueue(queue, { durable: true })
      await channel.assertExchange(DELAY_EXCHANGE, 'x-delayed-message', { arguments: { 'x-delayed-type': 'direct' } })
      await channel.bindQueue(queue, DELAY_EXCHANGE, queue)
    }),
  groupOf: (topic: string) => `amqp.${topic}`,
  hasUnconfirmedAcks: true,
}

function publish(cell: Cell, exchange = '', headers?: object): Promise<void> {
  return withAmqp(cell.port, async (connection) => {
    const channel = await connection.createConfirmChannel()
    const confirmed = () =>
      new Promise<number>((resolve, reject) => {
        channel.publish(exchange, cell.topic, cell.value, { persistent: true, headers }, (error: Error | null) =>
          error ? reject(error) : resolve(1),
        )
      })
    await inLanes({ lanes: windowOf(cell) }, () => repeat(cell, confirmed))
  })
}

export const amqp: Interface = {
  ...queues,
  drivers: {
    add: (cell) => publish(cell),
    delay: (cell) => publish(cell, DELAY_EXCHANGE, DELAY_HEADER),
    work: (cell) =>
      withAmqp(cell.port, async (connection) => {
        const channel = await connection.createChannel()
        await channel.prefetch(windowOf(cell))
        await channel.consume(cell.topic, (message) => {
          if (message === null || cell.meter.isOver) return
          channel.ack(message)
          cell.meter.add(countValues(cell, [message], ({ content }) => content.length))
        })
        await cell.meter.ended()
        await channel.close()
      }),
    transaction: (cell) =>
      inLanes(cell, () =>
        withAmqp(cell.port, async (connection) => {
          const channel = (await connection.createChannel()) as RawChannel
          const topics = transactionTopics(cell)
          await channel.rpc(TX_SELECT, {}, TX_SELECT_OK)
          await repeat(cell, () => {
            for (const topic of topics) channel.sendToQueue(topic, cell.value, { persistent: true })
            return channel.rpc(TX_COMMIT, {}, TX_COMMIT_OK).then(() => topics.length)
          })
        }),
      ),
  },
}

/** A STOMP connection that keeps no frames, and combines the frames of one turn into one write. */
class StompSession {
  onMessage: (frame: StompFrame) => void = () => {}
  readonly #client: StompClient
  readonly #receipts = new Map<string | undefined, PromiseWithResolvers<void>>()
  #receiptCount = 0

  constructor(client: StompClient) {
    this.#client = client
    client.stream.on('data', () => {
      for (const frame of client.frames.splice(0)) this.#handle(frame)
    })
  }

  send(command: string, headers: StompHeaders, body?: Buffer): void {
    const { stream } = this.#client
    if (stream.writableCorked === 0) {
      stream.cork()
      process.nextTick(() => stream.uncork())
    }
    this.#client.send(command, headers, body)
  }

  /** Waits for the receipt. */
  call(command: string, headers: StompHeaders, body?: Buffer): Promise<void> {
    const [receipt, received] = [String(this.#receiptCount++), Promise.withResolvers<void>()]
    this.#receipts.set(receipt, received)
    this.send(command, { ...headers, receipt }, body)
    return received.promise
  }

  #handle(frame: StompFrame): void {
    if (frame.command === 'MESSAGE') return this.onMessage(frame)
    if (frame.command === 'ERROR') throw new Error(frame.body.toString())
    this.#receipts.get(frame.headers['receipt-id'])?.resolve()
    this.#receipts.delete(frame.headers['receipt-id'])
  }
}

function stompOver(scheme: 'tcp' | 'ws'): Required<Pick<Interface['drivers'], 'add' | 'delay' | 'work' | 'transaction'>> {
  async function withSession({ port }: Cell, use: (session: StompSession) => Promise<void>): Promise<void> {
    const client = await new StompClient(`${scheme}://127.0.0.1:${port}`).connect()
    const session = new StompSession(client)
    await use(session)
    await session.call('DISCONNECT', {})
    client.stream.destroy()
  }
  const send = (cell: Cell, headers: StompHeaders): Promise<void> =>
    withSession(cell, (session) =>
      inLanes({ lanes: windowOf(cell) }, () => repeat(cell, () => session.call('SEND', headers, cell.value).then(() => 1))),
    )
  return {
    add: (cell) => send(cell, { destination: `/queue/${cell.topic}` }),
    delay: (cell) => send(cell, { destination: `/exchange/${DELAY_EXCHANGE}/${cell.topic}`, ...DELAY_HEADER }),
    work: (cell) =>
      withSession(cell, (session) => {
        session.onMessage = (message) => {
          if (cell.meter.isOver) return
          session.send('ACK', { id: message.headers['ack'] })
          cell.meter.add(countValues(cell, [message], ({ body }) => body.length))
        }
        const headers = { id: '1', destination: `/queue/${cell.topic}`, ack: 'client-individual', 'prefetch-count': String(windowOf(cell)) }
        session.send('SUBSCRIBE', headers)
        return cell.meter.ended()
      }),
    transaction: (cell) =>
      inLanes(cell, () =>
        withSession(cell, (session) => {
          const [topics, transaction] = [transactionTopics(cell), '1']
          return repeat(cell, () => {
            session.send('BEGIN', { transaction })
            for (const topic of topics) session.send('SEND', { destination: `/queue/${topic}`, transaction }, cell.value)
            return session.call('COMMIT', { transaction }).then(() => topics.length)
          })
        }),
      ),
  }
}

export const stomp: Interface = { ...queues, drivers: stompOver('tcp') }

const { add, work } = stompOver('ws')
export const stompOverWebSocket: Interface = { ...queues, drivers: { add, work } }
