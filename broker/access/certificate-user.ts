/** Maps a client certificate to a user name, as `auth.certificate_user` configures it. */
import type { PeerCertificate } from 'node:tls'
import type { AuthSettings } from '../config/node-config.ts'
import { subjectName } from './distinguished-name.ts'

/**
 * Returns the user name for a client certificate. Returns undefined if the subject is empty or, when `kind` is `common-name`, does not have
 * exactly one CN.
 */
export function certificateUser(certificate: PeerCertificate, kind: AuthSettings['certificateUser']): string | undefined {
  // Node.js returns an array for a repeated attribute, and may omit a subject that it cannot decode.
  const name: unknown = kind === 'subject' ? subjectName(certificate.raw) : certificate.subject?.CN
  return typeof name === 'string' && name !== '' ? name : undefined
}
