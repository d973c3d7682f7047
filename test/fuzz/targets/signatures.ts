/** A fuzz target for Signature Version 4. An input has one line each for the URL, the body and the values of `HEADERS`. */
import { SqsError } from '../../../broker/transport/sqs/errors.ts'
import { signingKeyOf, verifySignature } from '../../../broker/access/signatures.ts'
import { parseSignature } from '../../../broker/transport/sqs/signature.ts'
import { headOf, type SignOptions, sign } from '../../support/signed-requests.ts'
import { must, type Target } from '../target.ts'

const KEY = { accessKeyId: '0123456789abcdef0123456789abcdef01234567', secretAccessKey: 'secret' }
const SIGNED_AT_MS = 1_700_000_000_000
const HEADERS = ['authorization', 'host', 'x-amz-target', 'x-amz-date', 'content-type']

const REQUESTS: readonly [url: string, options: SignOptions][] = [
  ['/', {}],
  ['/000000000000/orders.fifo', { path: '/000000000000/orders.fifo', region: 'local' }],
  ['/a%20b/../c/?b=2&a=%2A&a=', { path: '/a%20b/../c/', query: { a: ['*', ''], b: ['2'] } }],
]

async function seedOf([url, options]: (typeof REQUESTS)[number]): Promise<Buffer> {
  const headers = await sign(KEY, { ...options, atMs: SIGNED_AT_MS, unsigned: ['x-amz-content-sha256'] })
  return Buffer.from([url, '{}', ...HEADERS.map((name) => headers[name])].join('\n'))
}

export const signatureTargets: readonly Target[] = [
  {
    name: 'sqs-signature',
    what: 'the signature, URL and signed headers of an SQS request (parseSignature, verifySignature)',
    seeds: () => Promise.all(REQUESTS.map(seedOf)),
    isTyped: (error) => error instanceof SqsError && error.type === 'IncompleteSignature' && !error.message.includes(KEY.accessKeyId),
    run(input) {
      const [url, body = '', ...values] = input.toString('latin1').split('\n', 2 + HEADERS.length)
      const head = headOf(Object.fromEntries(values.map((value, at) => [HEADERS[at], value])), url)
      const signature = parseSignature(head)
      must(Number.isSafeInteger(signature.signedAtMs), 'the signing time is an exact integer')
      if (!verifySignature(signature, signingKeyOf(KEY.secretAccessKey, signature.scope), Buffer.from(body, 'latin1'))) return
      const { host, 'x-amz-target': target } = head.headersDistinct
      must(
        [host, target, body].join(' ') === 'localhost AmazonSQS.ListQueues {}',
        'a signature is valid only for its host, action and body',
      )
      must(signature.signedAtMs === SIGNED_AT_MS, 'a signature is valid only for its time')
    },
  },
]
