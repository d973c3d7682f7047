/**
 * Derives a readable reason for a connection failure from system and TLS error messages. General advice is in the help text of
 * `UNAVAILABLE`.
 */

/** Matches a system error code, such as ECONNREFUSED in `connect ECONNREFUSED 127.0.0.1:9092`. */
const SYSTEM_CODE = /\bE[A-Z_]{4,}\b/

const DNS_FAILURE = 'the host name cannot be resolved'
const DNS_FAILURE_PATTERN = new RegExp(`name resolution failed|${DNS_FAILURE}`, 'i')

const UNKNOWN_CA = 'its certificate is signed by an unknown CA: pass the CA certificate with `--tls-ca`, or `tls.ca` in the library'

const HOSTNAME_MISMATCH =
  /(?:is not in the cert's (?:altnames|list): |its certificate is only valid for )([\w*:-]+(?:(?: Address:|, |\.)[\w*:-]+)*)/

/**
 * Maps TLS errors from OpenSSL and Node to readable reasons. Each pattern also matches the reason that replaces it, because an already
 * translated message can be translated again.
 */
const TLS_ERRORS: readonly (readonly [RegExp, string])[] = [
  [/self.signed certificate|unable to (get|verify)|its certificate is signed by an unknown CA/i, UNKNOWN_CA],
  [HOSTNAME_MISMATCH, 'its certificate is only valid for $1'],
  [/does not match certificate's altnames|its certificate is for another name/i, 'its certificate is for another name'],
  [/certificate has expired/i, 'its certificate has expired'],
  [/certificate is not yet valid/i, 'its certificate is not yet valid, or the local clock is wrong'],
  [/wrong version number|packet length too long|the port does not use TLS/i, 'the port does not use TLS'],
]

export function isTlsError(text: string): boolean {
  return TLS_ERRORS.some(([pattern]) => pattern.test(text))
}

/** Extracts the reason from an error message: a TLS problem, a system error code such as `ECONNREFUSED`, or a DNS failure. */
export function unreachableReason(text: string): string | undefined {
  for (const [pattern, replacement] of TLS_ERRORS) {
    const found = pattern.exec(text)?.[0]
    if (found !== undefined) return found.replace(pattern, replacement).replaceAll(/DNS:|IP Address:/g, '')
  }
  return SYSTEM_CODE.exec(text)?.[0] ?? (DNS_FAILURE_PATTERN.test(text) ? DNS_FAILURE : undefined)
}

/**
 * Builds the error message for an unreachable address. Pass `isAdvertised` if a node advertised the address and it has never responded; the
 * message then suggests checking the node's `advertise` setting.
 */
export function unreachableText(address: string, details: string, isAdvertised = false): string {
  const reason = unreachableReason(details)
  const hint = `; this is the advertised address of a node: if the node is up, set its \`advertise\` to an address that this client can reach`
  return `${address} cannot be reached${reason === undefined ? '' : ` (${reason})`}${isAdvertised ? hint : ''}`
}
