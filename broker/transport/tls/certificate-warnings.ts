/** The warnings about a node's certificates, for the log, `/healthz` and `/metrics`. */
import type { X509Certificate } from 'node:crypto'
import { isIP } from 'node:net'
import type { TlsSettings } from '../../config/node-config.ts'
import type { Expiries, Expiry } from './expiry.ts'
import type { SelfCheck } from './self-check.ts'

export const DAY_MS = 86_400_000

/** A certificate that expires within this many days causes a warning. */
const WARN_DAYS = 14

export interface Inspected {
  readonly certificate: X509Certificate
  readonly expiries: Expiries
  readonly check: SelfCheck
}

/**
 * Returns warnings about certificates that expire soon or cannot be used between nodes. `hosts` are the names at which other nodes connect
 * to this one, or undefined if there are no other nodes.
 */
export function certificateWarnings(
  settings: TlsSettings,
  inspected: Inspected,
  hosts: readonly string[] | undefined,
  nowMs: number,
): string[] {
  const { chain, otherAuthorities } = inspected.expiries
  const expiries = [chain, ...(settings.clientAuth === 'none' ? [] : otherAuthorities)]
  const problems = hosts === undefined ? [] : interNodeProblems(settings, inspected, hosts)
  return [
    ...expiries.flatMap((expiry) => expiryWarning(expiry, nowMs) ?? []),
    ...problems.map((problem) => `the certificate in ${settings.cert} cannot be used between nodes: ${problem}`),
  ]
}

function expiryWarning({ description, expiresMs }: Expiry, nowMs: number): string | undefined {
  const daysLeft = (expiresMs - nowMs) / DAY_MS
  if (daysLeft < 0) return `${description} has expired: peers reject the connections that depend on it`
  return daysLeft < WARN_DAYS ? `${description} expires in ${Math.floor(daysLeft)} days` : undefined
}

function interNodeProblems({ ca, clientAuth }: TlsSettings, { certificate, check }: Inspected, hosts: readonly string[]): string[] {
  const explain = (code: string, usage: string): string =>
    code === 'INVALID_PURPOSE'
      ? `its key usage, or that of an issuer, does not allow ${usage}`
      : `verification against ${ca === '' ? 'the default CAs of Node.js' : ca} fails with ${code}`
  const problems = new Set<string>()
  if (check.asServer !== undefined) problems.add(explain(check.asServer, 'serverAuth'))
  // If its certificate lacks the clientAuth key usage, a node does not present it as a client. That is a problem only with
  // `tls.client_auth=need`.
  if (check.asClient !== undefined && clientAuth !== 'none' && (clientAuth === 'need' || check.asClient !== 'INVALID_PURPOSE'))
    problems.add(explain(check.asClient, 'clientAuth, which tls.client_auth=need requires'))
  for (const host of hosts) {
    const match = isIP(host) === 0 ? certificate.checkHost(host.replace(/\.$/, '')) : certificate.checkIP(host)
    if (match === undefined) problems.add(`it is not valid for ${host}, the host that other nodes connect to`)
  }
  return [...problems]
}
