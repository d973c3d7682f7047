/**
 * One node of the baseline for `overhead.ts`: it only receives, replicates, writes and fsyncs Kafka produce requests.
 *
 *   node minimal-node.ts FILE CLIENT_PORT REPLICA_PORT OTHER_REPLICA_PORT...
 *
 * Received chunks go to one file and to the other nodes without being copied. A request is acknowledged once all nodes have fsynced it.
 * There are no checksums, offsets, partitions, indexes or error handling.
 */
import { fdatasync, openSync, writev } from 'node:fs'
import net from 'node:net'
import { promisify } from 'node:util'
import { totalBytes } from '../../../protocol/bytes/buffers.ts'

const HOST = '127.0.0.1'
const LENGTH_BYTES = 4
const CORRELATION_ID_AT = 8
const REQUEST_HEADER_BYTES = 12
/** The length, the correlation id, an empty list of topics and the throttle time. */
const RESPONSE_BYTES = 16
/** A follower reports the number of durable bytes as a double. */
const REPORT_BYTES = 8

/** The progress of one connection's bytes. */
interface Source {
  receivedBytes: number
  writtenBytes: number
  durable(bytes: number): void
}

const [path = '', ...ports] = process.argv.slice(2)
const [clientPort, replicaPort, ...followerPorts] = ports.map(Number)
const file = openSync(path, 'a')
const [write, sync] = [promisify(writev), promisify(fdatasync)]
const chunks: Buffer[] = []
const unwritten = new Set<Source>()
const unsynced = new Set<Source>()
let isWriting = false
let isSyncing = false

net.createServer({ noDelay: true }, follow).listen(replicaPort, HOST)
net.createServer({ noDelay: true }, lead).listen(clientPort, HOST)

function append(source: Source, chunk: Buffer): void {
  chunks.push(chunk)
  source.receivedBytes += chunk.length
  unwritten.add(source)
  if (!isWriting) setImmediate(() => void writeLoop())
  isWriting = true
}

async function writeLoop(): Promise<void> {
  while (unwritten.size > 0) {
    const ends = Array.from(unwritten, (source) => [source, source.receivedBytes] as const)
    unwritten.clear()
    const buffers = chunks.splice(0)
    if ((await write(file, buffers)).bytesWritten < totalBytes(buffers)) throw new Error(`a write to ${path} was incomplete`)
    for (const [source, bytes] of ends) {
      source.writtenBytes = bytes
      unsynced.add(source)
    }
    if (!isSyncing) void syncLoop()
  }
  isWriting = false
}

async function syncLoop(): Promise<void> {
  isSyncing = true
  while (unsynced.size > 0) {
    const ends = Array.from(unsynced, (source) => [source, source.writtenBytes] as const)
    unsynced.clear()
    await sync(file)
    for (const [source, bytes] of ends) source.durable(bytes)
  }
  isSyncing = false
}

function follow(leader: net.Socket): void {
  const durable = (bytes: number): void => {
    const report = Buffer.allocUnsafe(REPORT_BYTES)
    report.writeDoubleBE(bytes)
    leader.write(report)
  }
  const source = { receivedBytes: 0, writtenBytes: 0, durable }
  leader.on('data', (chunk: Buffer) => append(source, chunk))
}

function lead(client: net.Socket): void {
  const pending: { readonly endBytes: number; readonly response: Buffer }[] = []
  const durableBytes = [0, ...followerPorts.map(() => 0)]
  const advance = (replica: number, bytes: number): void => {
    durableBytes[replica] = bytes
    for (let [next] = pending; next !== undefined && next.endBytes <= Math.min(...durableBytes); [next] = pending) {
      client.write(next.response)
      pending.shift()
    }
  }
  const source: Source = { receivedBytes: 0, writtenBytes: 0, durable: (bytes) => advance(0, bytes) }
  const header = Buffer.alloc(REQUEST_HEADER_BYTES)
  let followers: net.Socket[] | undefined
  let requestAt = 0
  client.on('data', (chunk: Buffer) => {
    // A connection without data is a readiness check, during which the other nodes may not be listening yet.
    followers ??= followerPorts.map((port, at) => connectFollower(port, (bytes) => advance(at + 1, bytes)))
    for (const follower of followers) {
      follower.cork()
      follower.write(chunk)
      setImmediate(() => follower.uncork())
    }
    // `at` is negative if the header began in an earlier chunk.
    for (let at = requestAt - source.receivedBytes; at < chunk.length; at = requestAt - source.receivedBytes) {
      chunk.copy(header, Math.max(0, -at), Math.max(0, at))
      if (at + REQUEST_HEADER_BYTES > chunk.length) break
      requestAt += LENGTH_BYTES + header.readInt32BE()
      const response = Buffer.alloc(RESPONSE_BYTES)
      response.writeInt32BE(RESPONSE_BYTES - LENGTH_BYTES)
      header.copy(response, LENGTH_BYTES, CORRELATION_ID_AT)
      pending.push({ endBytes: requestAt, response })
    }
    append(source, chunk)
  })
}

function connectFollower(port: number, durable: (bytes: number) => void): net.Socket {
  let unread = Buffer.alloc(0)
  return net.connect({ host: HOST, port, noDelay: true }).on('data', (chunk: Buffer) => {
    unread = Buffer.concat([unread, chunk])
    for (; unread.length >= REPORT_BYTES; unread = unread.subarray(REPORT_BYTES)) durable(unread.readDoubleBE())
  })
}
