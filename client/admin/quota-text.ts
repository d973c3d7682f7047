/** Quotas as text. */
import type { QuotaSubject } from './quota-admin.ts'

/** Formats the subject of a quota, for example `user reports, each client`. */
export function formatSubject({ user, clientId }: QuotaSubject): string {
  const nameOf = (kind: string, name: string | undefined): string[] =>
    name === undefined ? [] : [name === '' ? `each ${kind}` : `${kind} ${name}`]
  return [...nameOf('user', user), ...nameOf('client', clientId)].join(', ')
}
