/** Signatures must verify in other implementations of Standard Webhooks. */
import { expect, it } from 'vitest'
import { formatSecret, parseSecret, signaturesOf } from '../../../broker/webhooks/signature.ts'

const SECRET = 'whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw'
const NONE = { formerSecret: Buffer.alloc(0), formerUntilMs: 0 }
const MESSAGE = { id: 'msg_p5jXN8AQM9LWM0D4loKWxJek', timeMs: 1614265330_999, body: Buffer.from('{"test": 2432232314}') }

it('signs as the libraries of Standard Webhooks do', () => {
  const secret = parseSecret(SECRET)
  expect(signaturesOf({ secret, ...NONE }, MESSAGE)).toBe('v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=')
  expect(formatSecret(secret)).toBe(SECRET)
})

it('also signs with the previous secret until it expires', () => {
  const former = { secret: Buffer.alloc(24), formerSecret: parseSecret(SECRET), formerUntilMs: MESSAGE.timeMs + 1 }
  expect(signaturesOf(former, MESSAGE).split(' ')).toEqual([expect.any(String), 'v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE='])
  expect(signaturesOf({ ...former, formerUntilMs: MESSAGE.timeMs }, MESSAGE).split(' ')).toHaveLength(1)
})

it('rejects an invalid secret without revealing it', () => {
  for (const text of ['hunter2', 'whsec_', 'whsec_c2hvcnQ=', 'whsec_%%%%%%%%%%%%%%%%%%%%%%%%%%%%%%%%%%%%'])
    expect(() => parseSecret(text)).toThrow('invalid signing secret: expected whsec_ followed by 24 to 64 bytes in base64')
})
