import { expect, it } from 'vitest'
import { signingKeyOf, verifySignature } from '../../../../broker/access/signatures.ts'
import { parseSignature, type RequestHead } from '../../../../broker/transport/sqs/signature.ts'
import { fc } from '../../../support/properties.ts'
import { headOf, sign } from '../../../support/signed-requests.ts'

const KEY = { accessKeyId: 'id', secretAccessKey: 'secret' }

function isValid(head: RequestHead, body: string | Uint8Array = '{}', secret = KEY.secretAccessKey): boolean {
  const signature = parseSignature(head)
  return verifySignature(signature, signingKeyOf(secret, signature.scope), Buffer.from(body))
}

it('accepts the signatures of the AWS SDK for any region, URL, headers and body', async () => {
  const segment = fc.oneof(fc.constantFrom('', '.', '..'), fc.string({ unit: 'grapheme' }).map(encodeURIComponent))
  const requests = fc.record({
    body: fc.uint8Array(),
    path: fc.array(segment).map((segments) => `/${segments.join('/')}`),
    query: fc.dictionary(fc.stringMatching(/^[ab* =-]{1,3}$/), fc.array(fc.string(), { minLength: 1 })),
    headers: fc.dictionary(fc.stringMatching(/^x-[ab_1-]{1,3}$/), fc.stringMatching(/^[a,;" \t]*$/)),
    region: fc.stringMatching(/^[\w-]{1,64}$/),
    atMs: fc.integer({ min: 0, max: 4e12 }),
  })
  await fc.assert(
    fc.property(requests, async (request) => {
      const pairs = Object.entries(request.query).flatMap(([name, values]) =>
        values.map((value) => [name, value].map(encodeURIComponent).join('=')),
      )
      const head = headOf(await sign(KEY, request), `${request.path}?${pairs.join('&')}`)
      expect(isValid(head, request.body)).toBe(true)
      expect(parseSignature(head).signedAtMs).toBe(request.atMs - (request.atMs % 1000))
    }),
    { numRuns: 200 },
  )
})

it('rejects a change of any signed part', async () => {
  const headers = await sign(KEY, { atMs: 0 })
  const head = headOf(headers)
  expect([isValid(head), isValid(head, '{ }'), isValid(head, '{}', 'other')]).toEqual([true, false, false])
  for (const changed of [
    { ...head, method: 'PUT' },
    { ...head, headersDistinct: { ...head.headersDistinct, host: ['localhost', 'other'] } },
    headOf(headers, '/other'),
    headOf(headers, '/?a=b'),
    headOf({ ...headers, host: 'other' }),
    headOf({ ...headers, 'x-amz-target': 'AmazonSQS.PurgeQueue' }),
    headOf({ ...headers, 'x-amz-date': '19700101T000001Z' }),
  ])
    expect(isValid(changed)).toBe(false)
  expect(isValid(headOf(await sign(KEY, { headers: { 'x-amz-content-sha256': 'UNSIGNED-PAYLOAD' } })))).toBe(false)
})

it.each([
  ['authorization', 'HMAC', 'ECDSA-P256', 'Authorization header must have the form'],
  ['authorization', /.$/, '', 'Authorization header must have the form'],
  ['authorization', '/sqs/', '/s3/', 'REGION/sqs/aws4_request'],
  ['authorization', '19700101', '19700102', 'differs from X-Amz-Date'],
  ['authorization', 'host;', '', 'must include host'],
  ['authorization', ';x-amz-target', '', 'must include x-amz-target'],
  ['authorization', 'host;', 'host;host;', 'no duplicates'],
  ['authorization', 'content-type', 'constructor', '"constructor" is missing'],
  ['x-amz-date', 'T00', 'T99', 'needs an X-Amz-Date'],
  ['x-amz-date', /.+/, '1970-01-01', 'needs an X-Amz-Date'],
])('explains the error if, in %s, %s is replaced by "%s"', async (name, from, to, problem) => {
  const headers = await sign(KEY, { atMs: 0 })
  expect(() => parseSignature(headOf({ ...headers, [name]: String(headers[name]).replace(from, to) }))).toThrow(problem)
})
