/** Parses an AWS Signature Version 4 and builds its canonical request. Pure. Errors never quote the credential, because they are logged. */
import type http from 'node:http'
import { ALGORITHM, type Signature } from '../../access/signatures.ts'
import { SqsError } from './errors.ts'

const AUTHORIZATION = /^AWS4-HMAC-SHA256 +Credential=([^ ,]+), *SignedHeaders=([^ ,]+), *Signature=([\da-f]{64})$/
const CREDENTIAL = /^([^/]+)\/(\d{8}\/[^/]{0,64}\/sqs\/aws4_request)$/
const TIMESTAMP = /^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d)Z$/

/** Without these, a captured signature would also be valid for another endpoint or another action. */
const REQUIRED_HEADERS = ['host', 'x-amz-target']

export type RequestHead = Pick<http.IncomingMessage, 'method' | 'url' | 'headersDistinct'>

/** Whether an `Authorization` header has an AWS signature of any version. */
export function isSignature(authorization: string | undefined): boolean {
  return authorization?.startsWith('AWS') === true
}

/** Throws `IncompleteSignature` if the signature is malformed or does not cover the required headers. */
export function parseSignature({ method, url = '/', headersDistinct: headers }: RequestHead): Signature {
  const [, credential = '', names = '', hex] = AUTHORIZATION.exec(headers['authorization']?.[0] ?? '') ?? []
  if (hex === undefined)
    throw incomplete(`the Authorization header must have the form "${ALGORITHM} Credential=..., SignedHeaders=..., Signature=..."`)
  const [, accessKeyId = '', scope] = CREDENTIAL.exec(credential) ?? []
  if (scope === undefined) throw incomplete('the credential of the signature must have the form KEY_ID/YYYYMMDD/REGION/sqs/aws4_request')
  const timestamp = headers['x-amz-date']?.[0] ?? ''
  const [, year, month, day, hour, minute, second] = TIMESTAMP.exec(timestamp) ?? []
  const signedAtMs = year === undefined ? Number.NaN : Date.parse(`${year}-${month}-${day}T${hour}:${minute}:${second}Z`)
  if (Number.isNaN(signedAtMs)) throw incomplete('a signed request needs an X-Amz-Date header in the form YYYYMMDDTHHMMSSZ')
  if (!scope.startsWith(timestamp.slice(0, 8))) throw incomplete('the date in the credential of the signature differs from X-Amz-Date')
  const canonicalHead = `${method}\n${canonicalUrl(url)}\n${canonicalHeaders(names.split(';'), headers)}\n${names}\n`
  return { accessKeyId, scope, timestamp, signedAtMs, canonicalHead, value: Buffer.from(hex, 'hex') }
}

function canonicalHeaders(names: readonly string[], headers: RequestHead['headersDistinct']): string {
  for (const name of REQUIRED_HEADERS) if (!names.includes(name)) throw incomplete(`SignedHeaders must include ${name}`)
  let lines = ''
  let previous = ''
  for (const name of names) {
    // Repeated names would let a small request produce a very large canonical request.
    if (name <= previous) throw incomplete('SignedHeaders must be sorted and have no duplicates')
    previous = name
    const values = Object.hasOwn(headers, name) ? headers[name] : undefined
    if (values === undefined)
      throw incomplete(`the signed header ${JSON.stringify(name.slice(0, 32))} is missing; a proxy may have removed it`)
    lines += `${name}:${canonicalValue(values)}\n`
  }
  return lines
}

function canonicalValue(values: readonly string[]): string {
  const value = values.length === 1 ? (values[0] as string) : values.join(',')
  return value.includes('  ') || value.includes('\t') ? value.replace(/[ \t]+/g, ' ') : value
}

/** The path and query lines of the canonical request. */
function canonicalUrl(url: string): string {
  if (url === '/') return '/\n'
  const [path = ''] = url.split('?', 1)
  const segments: string[] = []
  for (const segment of path.split('/')) {
    if (segment === '..') segments.pop()
    // The specification encodes the path a second time.
    else if (segment !== '' && segment !== '.') segments.push(percentEncode(segment))
  }
  if (path.endsWith('/')) segments.push('')
  // A space sorts before all encoded characters, so this sorts by name and then by value.
  const pairs = [...new URLSearchParams(url.slice(path.length))].map((pair) => pair.map(percentEncode).join(' ')).sort()
  return `/${segments.join('/')}\n${pairs.join('&').replaceAll(' ', '=')}`
}

function percentEncode(text: string): string {
  return encodeURIComponent(text).replace(/[!'()*]/g, (character) => `%${character.charCodeAt(0).toString(16).toUpperCase()}`)
}

function incomplete(problem: string): SqsError {
  return new SqsError('IncompleteSignature', problem)
}
