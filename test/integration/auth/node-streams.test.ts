/** Authentication and authorization on the direct streams between nodes (threats S06 and S07 in README.md). */
import { expect, it, onTestFinished } from 'vitest'
import { NodeSecret } from '../../../broker/access/node-secret.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { DescribeJobsRequest, JobsService } from '../../../protocol/gen/tidemark/v1/jobs.ts'
import type { StreamedCall } from '../../../protocol/gen/tidemark/v1/log.ts'
import { CALL_STREAM_CODEC } from '../../../protocol/grpc/call-stream.ts'
import { DirectStream } from '../../../protocol/grpc/direct-client.ts'
import type { DirectMethod } from '../../../protocol/grpc/direct-stream.ts'
import { CHANNEL_OPTIONS, watchRulesOf } from '../../../protocol/grpc/grpc-dial.ts'
import { ALL_CALLS, codecOf } from '../../fuzz/calls.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import type { TestNode } from '../cluster-support.ts'
import { ADMIN, AS_ADMIN, SECRET } from './auth-support.ts'
import { clientAs, startGuarded } from './client-support.ts'

type Credentials = { readonly authorization?: string; readonly nodeProof?: string }

const AS_NODE = { nodeProof: new NodeSecret(SECRET).proof }
const DESCRIBE_JOBS = {
  path: JobsService.describeJobs.path,
  request: JobsService.describeJobs.requestSerialize(fromPartial(DescribeJobsRequest, { topic: 'jobs', group: 'g' })),
}

const JOURNAL_CALLS = ['AppendToRuns', 'LeaseRuns', 'ReadJobOutput', 'ReadRuns', 'SendToRuns', 'StartRecordRuns', 'WriteJobOutput']

const callerOf = (user: string): string => Buffer.from(JSON.stringify({ user, host: '127.0.0.1' })).toString('base64url')

/** Opens a stream. The returned function sends one call at a time, and resolves with the error code of the call or the stream, or `ok`. */
function open({ address }: TestNode, method: DirectMethod, { authorization, nodeProof }: Credentials) {
  let outcome = Promise.withResolvers<string>()
  let correlationId = 0
  const stream = new DirectStream({
    method,
    address,
    clientId: '',
    authorization,
    nodeProof,
    tls: undefined,
    codec: CALL_STREAM_CODEC,
    watch: watchRulesOf(CHANNEL_OPTIONS),
    maxBytes: 65_536,
    events: { message: ({ error }) => outcome.resolve(error?.code ?? 'ok'), closed: ({ code }) => outcome.resolve(code) },
    onUnsupported: () => outcome.resolve('no direct streams'),
    unreachable: (details) => new TidemarkError('UNAVAILABLE', details),
  })
  onTestFinished(() => stream.close())
  return (call: Partial<StreamedCall>): Promise<string> => {
    outcome = Promise.withResolvers()
    stream.send({ correlationId: ++correlationId, path: '', request: Buffer.alloc(0), ...call })
    return outcome.promise
  }
}

it.each(['NodeCallStream', 'ReplicaStream'] as const)('S07 a %s requires the cluster secret, even from a superuser', async (method) => {
  const [node] = (await startGuarded(1)) as [TestNode]
  const { proof } = new NodeSecret('the secret of another cluster')
  for (const credentials of [{}, AS_ADMIN, { ...AS_ADMIN, nodeProof: proof }])
    expect(await open(node, method, credentials)({})).toBe('CLUSTER_AUTHORIZATION_FAILED')
})

it.each([
  ['CallStream', AS_ADMIN, ['DescribeJobs', 'EndTransaction', ...JOURNAL_CALLS].sort()],
  ['NodeCallStream', AS_NODE, ['Decide', 'DescribeJobs', 'Produce', 'Work']],
] as const)('S06 a %s refuses all methods except its own', async (method, credentials, expected) => {
  const [node] = (await startGuarded(1)) as [TestNode]
  const call = open(node, method, credentials)
  const served: string[] = []
  for (const one of ALL_CALLS) if ((await call({ path: codecOf(one).path })) !== 'UNSUPPORTED') served.push(one.name)
  expect(served.sort()).toEqual(expected)
})

it('S06 a NodeCallStream authorizes the original caller of each call, and a client cannot name one', async () => {
  const [node] = (await startGuarded(1)) as [TestNode]
  const { admin } = await clientAs(ADMIN, [node])
  await admin.createTopic('jobs', { partitions: 1 })
  const authorization = `Bearer ${await admin.users.createToken('none', 'test')}`
  await admin.rules.add([
    { user: 'app', operation: 'read', topic: 'jobs' },
    { user: 'app', operation: 'read', group: 'g' },
  ])
  const call = open(node, 'NodeCallStream', AS_NODE)
  const asApp = { ...DESCRIBE_JOBS, caller: callerOf('app') }
  await expect.poll(() => call(asApp)).toBe('ok')
  expect(await call({ ...DESCRIBE_JOBS, caller: callerOf('none') })).toMatch(/AUTHORIZATION_FAILED/)
  for (const caller of [undefined, 'malformed']) expect(await call({ ...DESCRIBE_JOBS, caller })).toBe('INVALID_REQUEST')
  expect(await open(node, 'CallStream', { authorization })(asApp)).toMatch(/AUTHORIZATION_FAILED/)
})
