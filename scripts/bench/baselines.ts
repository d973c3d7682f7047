/** Baselines: the performance of the bare disk, TCP and grpc-js on this machine, measured in the same run as tidemark. */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { open } from 'node:fs/promises'
import net from 'node:net'
import { join } from 'node:path'
import * as grpc from '@grpc/grpc-js'
import { CHANNEL_OPTIONS } from '../../protocol/grpc/grpc-dial.ts'
import { inDirectory, medianOf, timed } from './harness.ts'
import { receiveBytes, sendBytes } from './tcp-peer.ts'

/** Throughput in MB/s of sequential writes of `pieceBytes` each. With `isSynced`, every write is followed by an fsync. */
export function diskWriteMbs(pieceBytes: number, totalBytes: number, isSynced: boolean): Promise<number> {
  return inDirectory(async (directory) => {
    const handle = await open(join(directory, 'baseline'), 'w')
    const piece = Buffer.alloc(pieceBytes, 7)
    const elapsedMs = await timed(async () => {
      for (let written = 0; written < totalBytes; written += pieceBytes) {
        await handle.write(piece)
        if (isSynced) await handle.datasync()
      }
    })
    await handle.close()
    return totalBytes / 1e6 / (elapsedMs / 1000)
  })
}

/** Runs `work`, passing it a function that appends `bytes` bytes to a file and fsyncs the file. */
export function withSync<T>(bytes: number, work: (sync: () => Promise<void>) => Promise<T>): Promise<T> {
  return inDirectory(async (directory) => {
    const handle = await open(join(directory, 'baseline'), 'w')
    const piece = Buffer.alloc(bytes, 7)
    const done = await work(async () => {
      await handle.write(piece)
      await handle.datasync()
    })
    await handle.close()
    return done
  })
}

/** Median latency in ms of an append of `bytes` bytes and its fsync. */
export function syncMs(bytes: number, count: number): Promise<number> {
  return withSync(bytes, (sync) => medianOf(count, () => timed(sync)))
}

/** TCP throughput in MB/s to (`up`) or from (`down`) another process, in writes of 256 KiB. */
export async function tcpCopyMbs(direction: 'up' | 'down', totalBytes: number): Promise<number> {
  const other = fork(new URL('./tcp-peer.ts', import.meta.url), [direction, String(totalBytes)])
  try {
    const [port] = (await once(other, 'message')) as [number]
    const socket = net.connect(port, '127.0.0.1')
    await once(socket, 'connect')
    const elapsedMs = await timed(() => (direction === 'up' ? sendBytes(socket, totalBytes) : receiveBytes(socket, totalBytes)))
    socket.destroy()
    return totalBytes / 1e6 / (elapsedMs / 1000)
  } finally {
    other.kill()
  }
}

const identity = { serialize: (value: Buffer) => value, deserialize: (value: Buffer) => value }

const ECHO = {
  path: '/bench/Echo',
  requestStream: true,
  responseStream: true,
  requestSerialize: identity.serialize,
  requestDeserialize: identity.deserialize,
  responseSerialize: identity.serialize,
  responseDeserialize: identity.deserialize,
} as const

/** Runs `work` with a client of `echo-server.ts`. */
export async function withEcho<T>(work: (client: grpc.Client) => Promise<T>): Promise<T> {
  const server = fork(new URL('./echo-server.ts', import.meta.url), [String(CHANNEL_OPTIONS['grpc-node.flow_control_window'])])
  const [port] = (await once(server, 'message')) as [number]
  const client = new grpc.Client(`127.0.0.1:${port}`, grpc.credentials.createInsecure(), CHANNEL_OPTIONS)
  try {
    return await work(client)
  } finally {
    client.close()
    server.kill()
  }
}

/** Upload throughput in MB/s of one bidirectional gRPC stream, with `inFlight` outstanding requests and small responses. */
export function streamUpMbs(messageBytes: number, totalBytes: number, inFlight: number): Promise<number> {
  return withEcho(async (client) => {
    const message = Buffer.alloc(messageBytes, 0)
    message.writeUInt32BE(8, 0)
    const elapsedMs = await timed(() => exchange(client, message, Math.ceil(totalBytes / messageBytes), inFlight))
    return totalBytes / 1e6 / (elapsedMs / 1000)
  })
}

/** Download throughput in MB/s of one gRPC stream, with responses of `messageBytes`. */
export function streamDownMbs(messageBytes: number, totalBytes: number, inFlight: number): Promise<number> {
  return withEcho(async (client) => {
    const message = Buffer.alloc(16)
    message.writeUInt32BE(messageBytes, 0)
    const elapsedMs = await timed(() => exchange(client, message, Math.ceil(totalBytes / messageBytes), inFlight))
    return totalBytes / 1e6 / (elapsedMs / 1000)
  })
}

/** Runs `work`, passing it a function that makes one gRPC round trip with a small message. */
export function withRoundTrip<T>(work: (roundTrip: () => Promise<void>) => Promise<T>): Promise<T> {
  return withEcho(async (client) => {
    const message = Buffer.alloc(100)
    message.writeUInt32BE(100, 0)
    const call = openEcho(client)
    const done = await work(async () => {
      const answered = new Promise((resolve) => call.once('data', resolve))
      call.write(message)
      await answered
    })
    call.cancel()
    return done
  })
}

/** Median round-trip time in ms of a small gRPC message. */
export function roundTripMs(count: number): Promise<number> {
  return withRoundTrip((roundTrip) => medianOf(count, () => timed(roundTrip)))
}

function openEcho(client: grpc.Client): grpc.ClientDuplexStream<Buffer, Buffer> {
  const call = client.makeBidiStreamRequest(ECHO.path, ECHO.requestSerialize, ECHO.responseDeserialize)
  call.on('error', () => {})
  return call
}

async function exchange(client: grpc.Client, message: Buffer, count: number, inFlight: number): Promise<void> {
  const call = openEcho(client)
  let sent = 0
  let answered = 0
  const done = Promise.withResolvers<void>()
  const send = (): void => {
    if (sent >= count) return
    sent++
    call.write(message)
  }
  call.on('data', () => {
    if (++answered === count) done.resolve()
    else send()
  })
  for (let slot = 0; slot < inFlight; slot++) send()
  await done.promise
  call.cancel()
}
