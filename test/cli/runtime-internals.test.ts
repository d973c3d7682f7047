/** Fails if an internal of V8, Node.js or grpc-js changes. docs/internals/runtime-internals.md lists the tests of the other internals. */
import { executionAsyncResource } from 'node:async_hooks'
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import net from 'node:net'
import { promisify } from 'node:util'
import * as grpc from '@grpc/grpc-js'
import { expect, it, onTestFinished } from 'vitest'
import { defaultNodeConfig } from '../../broker/config/config.ts'
import { boundRequestMemory } from '../../broker/transport/grpc/request-memory.ts'
import { unsentBytesOf } from '../../protocol/grpc/connection-watch.ts'
import { serverStreamOf } from '../../protocol/grpc/grpc-inside.ts'
import { nodeRuntime, silentLog } from '../../runtime/node.ts'

const MIB = 1024 * 1024

/** Runs `code` in a new process, because V8 flags affect the whole process. `subject` is the module `name` of `cli/node/`. */
function runWith(name: string, code: string): Promise<{ stdout: string; stderr: string }> {
  const url = new URL(`../../cli/node/${name}.ts`, import.meta.url)
  return promisify(execFile)(process.execPath, ['--input-type=module', '-e', `import * as subject from '${url.href}'\n${code}`])
}

it.each([
  ['external-memory', 'tuneBufferAccounting(1)'],
  ['pretenuring', 'disablePretenuring()'],
])('V8 accepts the flags of %s', async (name, call) => {
  // V8 reports an unknown flag on stderr, and the tag includes a hash of the flags.
  const code = `const before = v8.cachedDataVersionTag()
    subject.${call}
    process.stdout.write(String(v8.cachedDataVersionTag() !== before))`
  expect(await runWith(name, code)).toEqual({ stdout: 'true', stderr: '' })
})

it('V8 collects garbage on request', async () => {
  const code = `const buffer = new WeakRef(Buffer.alloc(1024))
    await new Promise(setImmediate)
    subject.collectGarbage()
    process.stdout.write(typeof buffer.deref())`
  expect(await runWith('garbage-limit', code)).toEqual({ stdout: 'undefined', stderr: '' })
})

it('the async resource of a tick is the object that Node.js queued for it', async () => {
  const { promise, resolve } = Promise.withResolvers<object>()
  const callback = (): void => resolve(executionAsyncResource())
  process.nextTick(callback)
  expect(await promise).toHaveProperty('callback', callback)
})

it('a socket reports the bytes that the operating system has not accepted', async () => {
  await using server = net.createServer({ pauseOnConnect: true }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const client = net.connect((server.address() as net.AddressInfo).port, '127.0.0.1')
  const [[accepted]] = (await Promise.all([once(server, 'connection'), once(client, 'connect')])) as [[net.Socket], unknown]
  client.write(Buffer.alloc(64 * MIB))
  const unsentBytes = unsentBytesOf(client)
  for (const socket of [client, accepted]) socket.destroy()
  expect(unsentBytes).toBeGreaterThan(0)
})

/** Starts a gRPC server on which only `boundRequestMemory` limits requests to 1 MiB. It responds whether it found the call's stream. */
async function startServer(earlier: readonly grpc.ServerInterceptor[], options: grpc.ClientOptions = {}) {
  const warnings: string[] = []
  const runtime = nodeRuntime({ ...silentLog, warn: (event) => void warnings.push(event) })
  const bound = boundRequestMemory({ ...defaultNodeConfig().limits, requestBytesMax: MIB }, runtime)
  const server = new grpc.Server({ interceptors: [...earlier, bound] })
  const same = (bytes: Buffer): Buffer => bytes
  const handle: grpc.handleUnaryCall<Buffer, Buffer> = (call, respond) =>
    respond(null, Buffer.from(serverStreamOf(call) ? 'found' : 'missing'))
  server.register('/Test/Call', handle, same, same, 'unary')
  const port = await promisify(server.bindAsync.bind(server))('127.0.0.1:0', grpc.ServerCredentials.createInsecure())
  const client = new grpc.Client(`127.0.0.1:${port}`, grpc.credentials.createInsecure(), options)
  onTestFinished(() => {
    client.close()
    server.forceShutdown()
  })
  const send = (size: number): Promise<string> =>
    new Promise((resolve) => {
      client.makeUnaryRequest('/Test/Call', same, same, Buffer.alloc(size), (error, response) =>
        resolve(error?.message ?? String(response)),
      )
    })
  return { send, warnings }
}

it.each(['identity', 'gzip'] as const)('grpc-js lets a node limit a request while it is received: %s', async (encoding) => {
  const { send, warnings } = await startServer([], { 'grpc.default_compression_algorithm': grpc.compressionAlgorithms[encoding] })
  expect(await send(1)).toBe('found')
  expect(await send(2 * MIB)).toContain('RESOURCE_EXHAUSTED')
  expect(warnings).toEqual([])
})

it('a node warns once if it cannot bound the memory of gRPC requests', async () => {
  // The wrapper hides the internals of the call.
  const { send, warnings } = await startServer([(_method, call) => new grpc.ServerInterceptingCall(call)])
  expect([await send(1), await send(2 * MIB)]).toEqual(['found', 'found'])
  expect(warnings).toEqual(['grpc.request-memory-unbounded'])
})
