/** Nodes forward `Produce` and `Work` on direct streams. */
import { expect, it, onTestFinished, vi } from 'vitest'
import { TidemarkError } from '../../../protocol/errors.ts'
import { CallStream } from '../../../protocol/grpc/call-stream.ts'
import { linkAbort } from '../../../runtime/abort.ts'
import { Deployment } from '../topologies.ts'
import { postJson, receive, untilParked, valuesOf } from './support.ts'

/** Returns a cluster whose entry node has opened its streams to the leader of `jobs`. */
async function deploy() {
  const cluster = await Deployment.secured()
  await cluster.createTopic('jobs', { partitions: 1, configs: { 'max.message.bytes': '8MiB' } })
  const { call } = CallStream.prototype
  const calls = vi.spyOn(CallStream.prototype, 'call')
  onTestFinished(() => void vi.restoreAllMocks())
  const send = (value: string) => postJson(cluster, '/topics/jobs/records', { records: [{ value }] })
  const take = async (wait = '30s') => (await receive(cluster, 'jobs', { wait, lease: '10m' })).body.jobs
  const isStreamed = (name: string): boolean => calls.mock.calls.some(([{ path }]) => path.endsWith(name))
  while (!isStreamed('Log/Produce') || !isStreamed('Queues/Work')) {
    await send('first')
    expect(valuesOf(await take())).toEqual(['first'])
  }
  return { cluster, call, calls, send, take }
}

it('cancels a long poll on the leader, so that it takes no job', async () => {
  const { cluster, call, calls, send, take } = await deploy()
  const abort = linkAbort()
  calls.mockImplementation(function (this: CallStream, method, request, timeoutMs, forwarding) {
    if (!method.path.endsWith('Work') || abort.signal.aborted) return call.call(this, method, request, timeoutMs, forwarding)
    const endless = { ...(request as object), maxWaitMs: 60_000 }
    return call.call(this, method, endless, 60_000, { caller: forwarding?.caller ?? '', signal: abort.signal }).catch(() => {
      throw new TidemarkError('INVALID_REQUEST')
    })
  })
  const cancelled = take()
  await untilParked(cluster, 'jobs')
  abort.abort()
  await cancelled
  // This call follows the cancellation on the same stream.
  await take('0s')
  await send('next')
  expect(await take()).toMatchObject([{ value: 'next', attempt: 1 }])
})

it('uses gRPC for a batch that is too large for the stream, and for a node that refuses the method', async () => {
  const { send, take, call, calls } = await deploy()
  const large = 'x'.repeat(5 * 1024 * 1024)
  expect((await send(large)).status).toBe(200)
  expect((await take())[0]?.value.length).toBe(large.length)

  // The leader refuses an unknown path as an older node refuses these methods.
  calls.mockImplementation(function (this: CallStream, method, ...rest) {
    return call.call(this, { ...method, path: `${method.path}2` }, ...rest)
  })
  expect((await send('small')).status).toBe(200)
  expect(valuesOf(await take())).toEqual(['small'])
})
