/**
 * Certificates with similar but distinct subjects (threat S16 in test/integration/auth/README.md). Each is encoded and parsed like a client
 * certificate.
 */
import { createSecureContext } from 'node:tls'
import { X509Certificate } from 'node:crypto'
import type { PeerCertificate } from 'node:tls'
import { expect, it } from 'vitest'
import { certificateUser } from '../../../broker/access/certificate-user.ts'
import { createAuthority, issue } from '../../../cli/security/certificate-maker.ts'

const authority = createAuthority({ commonName: 'authority', days: 1, nowMs: Date.now() })

function parsed(commonName: string): PeerCertificate {
  const { cert, key } = issue(authority, { commonName, hosts: [], days: 1, nowMs: Date.now() })
  createSecureContext({ cert, key })
  return new X509Certificate(cert).toLegacyObject() as unknown as PeerCertificate
}

it('S16 a certificate maps to its common name, whatever characters that contains', () => {
  expect(certificateUser(parsed('billing'), 'common-name')).toBe('billing')
  expect(certificateUser(parsed('x,CN=admin'), 'common-name')).toBe('x,CN=admin')
  expect(certificateUser(parsed('x\nCN=admin'), 'common-name')).toBe('x\nCN=admin')
})

it('S16 a subject is escaped so that no attribute can be read as two', () => {
  expect(certificateUser(parsed('x,O=admins'), 'subject')).toBe('CN=x\\,O\\=admins')
})

it('S16 a certificate with two common names, or none, maps to no principal', () => {
  for (const subject of [{ CN: ['app', 'admin'] }, {}, { O: 'admin' }, undefined])
    expect(certificateUser({ subject } as unknown as PeerCertificate, 'common-name')).toBeUndefined()
})
