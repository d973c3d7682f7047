/** Error messages for an unreachable node. */
import { expect, it } from 'vitest'
import { unreachableReason } from '../../../client/transport/unreachable.ts'

it.each([
  ['connect ECONNREFUSED 127.0.0.1:9092', 'ECONNREFUSED'],
  [
    "Hostname/IP does not match certificate's altnames: Host: db4. is not in the cert's altnames: DNS:db1, DNS:db2.example, IP Address:10.0.0.1. Resolution note: ",
    'its certificate is only valid for db1, db2.example, 10.0.0.1',
  ],
  [
    "Hostname/IP does not match certificate's altnames: IP: 10.0.0.9 is not in the cert's list: . Resolution note: ",
    'its certificate is for another name',
  ],
  ['self-signed certificate in certificate chain', expect.stringContaining('with `--tls-ca`')],
])('extracts the reason from the system error, and again from the resulting message: %s', (text, reason) => {
  const said = unreachableReason(text)
  expect(said).toEqual(reason)
  expect(unreachableReason(`db1:9092 cannot be reached (${said})`)).toBe(said)
})
