/** Authentication of SQS requests by a real guard, with controlled metadata, client addresses and time. */
import type { PeerCertificate } from 'node:tls'
import { expect, it, vi } from 'vitest'
import { newAccessKey, secretOfKey } from '../../../../broker/access/access-keys.ts'
import { encodeCaller } from '../../../../broker/access/forwarded-caller.ts'
import { digestOfToken } from '../../../../broker/access/logins.ts'
import type { Broker } from '../../../../broker/broker.ts'
import type { AuthSettings } from '../../../../broker/config/node-config.ts'
import { ClusterTime } from '../../../../broker/membership/cluster-time.ts'
import type { Exchange } from '../../../../broker/transport/http/exchange.ts'
import { SIGNERS_MAX } from '../../../../broker/access/operations/signed-requests.ts'
import { authenticate } from '../../../../broker/transport/sqs/authenticate.ts'
import { SqsError } from '../../../../broker/transport/sqs/errors.ts'
import type { AccessEntry } from '../../../../controller/metadata/access.ts'
import { nodeRuntime } from '../../../../runtime/node.ts'
import { type Credentials, headOf, type SignOptions, sign } from '../../../support/signed-requests.ts'
import { GuardedMetadata } from '../../access/support.ts'

const LOCAL = '127.0.0.1:5000'
const PLACEHOLDER = { accessKeyId: 'test', secretAccessKey: 'test' }
const MINUTE_MS = 60_000

function newKey(name = 'celery', expiresMs = 0): Credentials & { readonly entry: AccessEntry } {
  const { accessKeyId, keySalt } = newAccessKey(nodeRuntime().random)
  const value = { user: 'app', name, digest: digestOfToken(accessKeyId), keySalt, createdMs: 1, expiresMs }
  return { accessKeyId, secretAccessKey: secretOfKey(accessKeyId, keySalt), entry: { $case: 'token', value } }
}

async function setUp(settings: Partial<AuthSettings> = {}) {
  const metadata = new GuardedMetadata()
  const guard = await metadata.guard(settings)
  const runtime = { ...nodeRuntime(), clock: metadata.time }
  const sync = vi.fn<() => Promise<boolean>>(async () => true)
  const time = new ClusterTime(runtime)
  time.update({ atLeastMs: metadata.time.now(), atMostMs: metadata.time.now(), clockCount: 1 })
  const broker = { guard, runtime, time, catchUp: { sync } } as unknown as Broker
  const readBody = vi.fn<() => Promise<Buffer>>(async () => Buffer.from('{}'))
  const key = newKey()
  metadata.change(key.entry)
  const signed = (credentials: Credentials, options?: SignOptions) => sign(credentials, { atMs: metadata.time.now(), ...options })
  const accessOf = async (headers: Record<string, string>, peer = LOCAL) =>
    (await authenticate({ request: { ...headOf(headers), headers }, response: {}, peer } as Exchange, broker, readBody)).access
  /** The principal, or the type of the error. */
  const outcomeOf = (headers: Record<string, string>, peer?: string): Promise<string> =>
    accessOf(headers, peer).then(
      ({ principal }) => principal,
      (error: unknown) => SqsError.from(error).type,
    )
  const attempt = async (credentials: Credentials, options?: SignOptions) => outcomeOf(await signed(credentials, options))
  return { metadata, guard, sync, readBody, key, signed, accessOf, outcomeOf, attempt }
}

it('verifies every request of a cached signer, in any region and on later days', async () => {
  const { metadata, key, attempt } = await setUp()
  for (const region of ['us-east-1', 'us-east-1', 'local']) {
    expect(await attempt(key, { region })).toBe('User:app')
    expect(await attempt({ ...key, secretAccessKey: 'wrong' }, { region })).toBe('SignatureDoesNotMatch')
    expect(await attempt(key, { region, body: '{ }' })).toBe('SignatureDoesNotMatch')
    await metadata.time.advance(24 * 60 * MINUTE_MS)
  }
})

it('rejects missing, unknown, expired and incomplete credentials without reading the body', async () => {
  const { metadata, key, attempt, outcomeOf, readBody } = await setUp()
  const expired = newKey('expired', metadata.time.now())
  metadata.change(expired.entry)
  expect(await outcomeOf({})).toBe('MissingAuthenticationToken')
  expect(await attempt(PLACEHOLDER)).toBe('InvalidClientTokenId')
  expect(await attempt(newKey())).toBe('InvalidClientTokenId')
  expect(await attempt(expired)).toBe('ExpiredToken')
  expect(await attempt(key, { unsigned: ['x-amz-target'] })).toBe('IncompleteSignature')
  expect(readBody).not.toHaveBeenCalled()
})

it('allows 15 minutes of clock skew', async () => {
  const { metadata, key, attempt } = await setUp()
  const outcomes = [-15.1, -14.9, 14.9, 15.1].map((minutes) => attempt(key, { atMs: metadata.time.now() + minutes * MINUTE_MS }))
  expect(await Promise.all(outcomes)).toEqual(['RequestExpired', 'User:app', 'User:app', 'RequestExpired'])
})

it('requires TLS or a listed proxy for remote clients, even for a cached signer', async () => {
  const { guard, key, signed, outcomeOf } = await setUp({ tlsProxies: ['10.0.0.7/32'] })
  const headers = await signed(key)
  guard.secured('10.0.0.1:1')
  expect(await outcomeOf(headers, '10.0.0.1:1')).toBe('User:app')
  expect(await outcomeOf(headers, '10.0.0.1:2')).toBe('InvalidSecurity')
  expect(await outcomeOf(headers, '10.0.0.7:1')).toBe('User:app')
})

it('a lagging node catches up before it rejects a key, and returns a retriable error if it cannot', async () => {
  const { metadata, sync, attempt } = await setUp()
  const recent = newKey('recent')
  sync.mockResolvedValueOnce(false).mockImplementationOnce(async () => {
    metadata.change(recent.entry)
    return true
  })
  expect([await attempt(recent), await attempt(recent)]).toEqual(['ServiceUnavailable', 'User:app'])
})

it('replacing a key rejects the upload in progress, later requests and forwarded calls', async () => {
  const { metadata, guard, key, signed, accessOf, attempt, readBody } = await setUp()
  const caller = encodeCaller(await accessOf(await signed(key)), undefined, metadata.view.image.version)
  expect(await guard.forwarded(caller)).toMatchObject({ principal: 'User:app' })
  readBody.mockImplementationOnce(async () => {
    metadata.change(newKey().entry)
    return Buffer.from('{}')
  })
  expect([await attempt(key), await attempt(key)]).toEqual(['InvalidClientTokenId', 'InvalidClientTokenId'])
  await expect(guard.forwarded(caller)).rejects.toMatchObject({ code: 'UNAUTHENTICATED' })
})

it('rate-limits failed attempts by address, but not clients that have authenticated', async () => {
  const { metadata, key, sync, attempt, outcomeOf, signed } = await setUp()
  const wrong = { ...key, secretAccessKey: 'wrong' }
  await attempt(key)
  for (let count = 0; count <= 20; count++) expect(await attempt(wrong)).toBe('SignatureDoesNotMatch')
  expect([await attempt(wrong), await attempt(newKey()), await attempt(key)]).toEqual(['RequestThrottled', 'RequestThrottled', 'User:app'])
  expect(sync).not.toHaveBeenCalled()
  expect(await outcomeOf(await signed(wrong), '127.0.0.2:1')).toBe('SignatureDoesNotMatch')
  await metadata.time.advance(1000)
  expect(await attempt(wrong)).toBe('SignatureDoesNotMatch')
})

it('caches a bounded number of signers, each with its own address', async () => {
  const { key, signed, accessOf } = await setUp()
  const headers = await signed(key)
  const [first, concurrent] = await Promise.all([accessOf(headers), accessOf(headers)])
  expect(concurrent).toBe(first)
  expect((await accessOf(headers, '127.0.0.2:1')).identity?.host).toBe('127.0.0.2')
  for (let at = 0; at < SIGNERS_MAX; at++) await accessOf(headers, `127.1.${at >> 8}.${at & 255}:1`)
  expect((await accessOf(headers)) === first).toBe(false)
})

it('an unsigned request uses its client certificate or anonymous permissions', async () => {
  const { metadata, guard, outcomeOf, attempt } = await setUp()
  guard.certified('10.0.0.1:1', { subject: { CN: 'service' }, valid_to: '2999-01-01' } as PeerCertificate)
  expect(await outcomeOf({}, '10.0.0.1:1')).toBe('User:service')
  const permission = { operation: 'read', resourceType: 'topic', resourceName: 't', prefixed: false, denied: false }
  metadata.change({ $case: 'acl', value: { principal: 'User:ANONYMOUS', host: '*', ...permission } })
  expect([await outcomeOf({}), await attempt(PLACEHOLDER)]).toEqual(['User:ANONYMOUS', 'InvalidClientTokenId'])
})

it('with auth.mode=optional, a placeholder key is anonymous and a real key is verified', async () => {
  const { key, attempt } = await setUp({ mode: 'optional' })
  expect([await attempt(PLACEHOLDER), await attempt(key)]).toEqual(['User:ANONYMOUS', 'User:app'])
  expect(await attempt({ ...key, secretAccessKey: 'wrong' })).toBe('SignatureDoesNotMatch')
})
