/** Direct streams, with which the tidemark client bypasses HTTP/2. See `OpenStream` in the gRPC API. */
import { once } from 'node:events'
import net from 'node:net'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { connect } from '../../../client/index.ts'
import { DIRECT_PREFACE, ENDS_WITH_ERROR, messageFrame } from '../../../protocol/grpc/direct-stream.ts'
import { decodeErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { OpenStream } from '../../../protocol/gen/tidemark/v1/log.ts'
import { logService } from '../../../protocol/grpc/log-codec.ts'
import { MessageReader } from '../../../protocol/grpc/message-reader.ts'
import { startTidemark } from '../../../testing/index.ts'
import { ProxiedNode } from '../proxied-node.ts'

const VALUES = Array.from({ length: 300 }, (_, n) => String(n).repeat(n % 20 === 0 ? 40_000 : 5))

async function writeAndRead(address: string): Promise<void> {
  await using tm = await connect(address)
  await tm.admin.createTopic('t', { partitions: 1 })
  const producer = tm.producer({ batchBytes: 100_000 })
  await Promise.all(VALUES.map((value) => producer.send('t', { value })))
  const read: (string | undefined)[] = []
  for await (const { value } of tm.consumer('t', { start: 'earliest', end: 'now' })) read.push(value?.toString())
  expect(read).toEqual(VALUES)
}

describe('a client', () => {
  it('produces and fetches over direct streams', async () => {
    let directCount = 0
    await using node = await ProxiedNode.start({}, (chunk) => {
      if (chunk.toString('latin1', 0, 4) === DIRECT_PREFACE) directCount++
    })
    await writeAndRead(node.proxy.address)
    expect(directCount).toBe(2)
  })

  it('falls back to gRPC if the node does not accept direct streams', async () => {
    await using node = await ProxiedNode.start()
    node.proxy.isDirectRefused = true
    await writeAndRead(node.proxy.address)
    // After one refusal, the client does not try a direct stream again for a while.
    expect(node.proxy.refusedCount).toBe(1)
  })
})

/** Sends the bytes and returns the messages that the node sends before it closes the connection. */
async function answerTo(port: number, bytes: Buffer): Promise<{ flags: number; bytes: Buffer }[]> {
  const answers: { flags: number; bytes: Buffer }[] = []
  const failed = (error: unknown): void => {
    throw error
  }
  const reader = new MessageReader({ maxBytes: 1000, message: (message, flags) => answers.push({ flags, bytes: message }), failed })
  const socket = net.connect(port, '127.0.0.1').on('data', (chunk: Buffer) => reader.push(chunk))
  socket.write(bytes)
  await once(socket, 'close')
  return answers
}

function opening(method: string): Buffer {
  const frame = messageFrame((message: OpenStream) => OpenStream.encode(message).finish(), {
    method,
    clientId: '',
    address: '',
    authorization: '',
    nodeProof: '',
    clusterId: '',
  })
  return Buffer.concat([Buffer.from(DIRECT_PREFACE), ...frame])
}

describe('a node', () => {
  const claims = (bytes: number): Buffer => {
    const header = Buffer.alloc(5)
    header.writeUInt32BE(bytes, 1)
    return header
  }

  it.each([
    ['an unknown stream method', opening('Delete'), 'UNSUPPORTED', 'unknown direct stream method "Delete"'],
    [
      'an undecodable request',
      Buffer.concat([opening('FetchStream'), claims(1), Buffer.from([0xff])]),
      'INVALID_REQUEST',
      'cannot be decoded',
    ],
    ['an oversized request', Buffer.concat([opening('ProduceStream'), claims(2 ** 31)]), 'INVALID_REQUEST', 'claims 2147483648 bytes'],
  ])('sends an error before it closes the connection on %s', async (_what, bytes, code, message) => {
    await using node = await startTidemark()
    const last = (await answerTo(node.port, bytes)).at(-1)
    expect(last?.flags).toBe(ENDS_WITH_ERROR)
    const error = decodeErrorDetail(last?.bytes as Buffer)
    expect(error).toMatchObject({ code, message: expect.stringContaining(message) })
  })
})

it('a parked fetch returns the records of all partitions that are committed together', async () => {
  await using node = await startTidemark()
  await using tm = await connect(node.port)
  await tm.admin.createTopic('t', { partitions: 8, durability: 'none' })
  const consumer = tm.consumer('t', { start: 'latest' })
  await consumer.positions()
  const responses = vi.spyOn(logService.fetchStream, 'responseDeserialize')
  onTestFinished(() => responses.mockRestore())
  const messages = consumer[Symbol.asyncIterator]()
  const producer = tm.producer()
  for (let round = 0; round < 5; round++) {
    responses.mockClear()
    const sent = producer.send(
      't',
      Array.from({ length: 8 }, (_, partition) => ({ partition, value: 'x' })),
    )
    for (let count = 0; count < 8; count++) await messages.next()
    await sent
  }
  const counts = responses.mock.results.map(
    ({ value }) => value.partitions.filter(({ batches }: { batches: unknown[] }) => batches.length > 0).length,
  )
  expect(counts).toEqual([8])
})
