/** Says why a node cannot be reached, from the messages of the system. What to do about it is in the help of `UNAVAILABLE`. */

/** The name that the system has for the reason, such as ECONNREFUSED in `connect ECONNREFUSED 127.0.0.1:9092`. */
const SYSTEM_CODE = /\bE[A-Z_]{4,}\b/

const NO_SUCH_NAME = 'its name is not known'
const NAME_TROUBLE = new RegExp(`name resolution failed|${NO_SUCH_NAME}`, 'i')

const UNKNOWN_CA = 'its certificate is of an unknown CA: name the one that made it, with `--tls-ca` or `tls.ca` of the library'

const OTHER_NAMES = /(?:is not in the cert's (?:altnames|list): |its certificate is only for )([\w*:-]+(?:(?: Address:|, |\.)[\w*:-]+)*)/

/** What goes wrong with TLS, by the words of OpenSSL and Node. Each pattern also finds what is said instead. */
const TLS_TROUBLE: readonly (readonly [RegExp, string])[] = [
  [/self.signed certificate|unable to (get|verify)|its certificate is of an unknown CA/i, UNKNOWN_CA],
  [OTHER_NAMES, 'its certificate is only for $1'],
  [/does not match certificate's altnames|its certificate is for another name/i, 'its certificate is for another name'],
  [/certificate has expired/i, 'its certificate has expired'],
  [/certificate is not yet valid/i, 'its certificate is not yet valid, or the clock here is wrong'],
  [/wrong version number|packet length too long|that port speaks no TLS/i, 'that port speaks no TLS'],
]

export function isTlsTrouble(text: string): boolean {
  return TLS_TROUBLE.some(([pattern]) => pattern.test(text))
}

/** The reason in the word of the system, such as `ECONNREFUSED`, if the text has one. */
export function unreachableReason(text: string): string | undefined {
  for (const [pattern, said] of TLS_TROUBLE) {
    const found = pattern.exec(text)?.[0]
    if (found !== undefined) return found.replace(pattern, said).replaceAll(/DNS:|IP Address:/g, '')
  }
  return SYSTEM_CODE.exec(text)?.[0] ?? (NAME_TROUBLE.test(text) ? NO_SUCH_NAME : undefined)
}

/**
 * `isTold`: the address came from a node, not from the user, and nothing has ever answered there.
 */
export function unreachableText(address: string, details: string, isTold = false): string {
  const reason = unreachableReason(details)
  const hint = `; a node says that clients reach it there: if it is up, set its \`advertise\` to an address that works from here`
  return `${address} cannot be reached${reason === undefined ? '' : ` (${reason})`}${isTold ? hint : ''}`
}
