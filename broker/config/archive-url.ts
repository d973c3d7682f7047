/** Parses the settings of the object store. Error messages never repeat a whole URL, because it may contain a secret. */
import { TidemarkError } from '../../protocol/errors.ts'

export interface S3Location {
  readonly kind: 's3'
  /** The normalized URL, without a trailing slash. */
  readonly url: string
  readonly bucket: string
  /** The prefix of all keys. It is empty or ends with `/`. */
  readonly prefix: string
}

export interface FileLocation {
  readonly kind: 'file'
  /** The normalized URL, without a trailing slash. */
  readonly url: string
  /** An absolute path, without a trailing slash. */
  readonly directory: string
}

export type ArchiveLocation = S3Location | FileLocation

/** S3 keys have at most 1,024 bytes, and the archive's own keys need some of them. */
const PREFIX_BYTES_MAX = 512

/**
 * Parses `s3://bucket/prefix` or `file:///directory`. An S3 prefix is taken literally, as in the AWS CLI; a file URL is percent-decoded.
 * Throws `INVALID_CONFIG` with a message that starts with `name`.
 */
export function parseArchiveUrl(text: string, name = 'archive.url'): ArchiveLocation {
  const [, scheme, authority = '', path = ''] = /^(s3|file):\/\/([^/]*)(.*)$/is.exec(text) ?? []
  if (scheme === undefined) {
    const hint = /^https?:/i.test(text) ? '; the URL of an S3-compatible server belongs in archive.endpoint' : ''
    throw invalid(name, `must have the form s3://bucket/prefix or file:///directory${hint}`)
  }
  // A secret key may contain a slash, which moves the `@` into the path.
  if (authority.includes('@') || (authority.includes(':') && path.includes('@'))) throw credentialsInUrl(name)
  if (/[?#]/.test(text)) throw invalid(name, 'must not have a query or a fragment; use archive.endpoint and archive.region for options')
  return scheme.toLowerCase() === 's3' ? parseS3(name, authority, path) : parseFile(name, authority, path)
}

/** Validates the URL of an S3-compatible server, and returns its origin. Throws `INVALID_CONFIG`. */
export function parseArchiveEndpoint(text: string, name = 'archive.endpoint'): string {
  if (text.includes('@')) throw credentialsInUrl(name)
  const url = URL.parse(text)
  if (url === null || !/^https?:$/.test(url.protocol))
    throw invalid(name, 'must be an http:// or https:// URL, such as https://s3.example.com:9000')
  if (url.href !== `${url.origin}/`)
    throw invalid(name, `must not have a path, a query or a fragment; use ${url.origin}, and put the bucket in archive.url`)
  return url.origin
}

/** Validates a region, which becomes part of a host name and of each signature. Throws `INVALID_CONFIG`. */
export function parseArchiveRegion(text: string, name = 'archive.region'): string {
  if (!/^[\w-]{1,63}$/.test(text)) throw invalid(name, `must be a region name such as eu-central-1, not ${JSON.stringify(text)}`)
  return text
}

/** Throws `INVALID_CONFIG` unless the key can be sent in a header. */
export function checkKmsKey(text: string): void {
  if (!/^[!-~]*$/.test(text)) throw invalid('archive.kms_key', 'must be the id, ARN or alias of a key, without whitespace')
}

/** Throws `INVALID_CONFIG`. Accepts unknown names, because compatible servers define their own classes. */
export function checkStorageClass(text: string): void {
  const name = 'archive.storage_class'
  if (!/^[\w.-]*$/.test(text)) throw invalid(name, `must be a storage class such as STANDARD_IA, not ${JSON.stringify(text)}`)
  if (/^(GLACIER|DEEP_ARCHIVE)$/i.test(text))
    throw invalid(name, `cannot be ${text}, whose objects need a retrieval request before they can be read; use GLACIER_IR or STANDARD_IA`)
}

function parseS3(name: string, bucket: string, path: string): S3Location {
  if (bucket === '') throw invalid(name, 'has no bucket name; use the form s3://bucket/prefix')
  if (bucket.includes(':')) throw invalid(name, 'must start with a bucket name; the host and port of a server belong in archive.endpoint')
  // Underscores are not valid on Amazon S3, but some compatible stores allow them.
  if (!/^[a-z0-9][a-z0-9._-]{1,61}[a-z0-9]$/.test(bucket) || bucket.includes('..'))
    throw invalid(
      name,
      `has the invalid bucket name ${JSON.stringify(bucket)}; use 3 to 63 lowercase letters, digits, dots and hyphens, with a letter or digit at each end`,
    )
  const segments = segmentsOf(name, path)
  const prefix = segments.map((segment) => `${segment}/`).join('')
  if (Buffer.byteLength(prefix) > PREFIX_BYTES_MAX) throw invalid(name, `has a prefix of more than ${PREFIX_BYTES_MAX} bytes`)
  return { kind: 's3', url: ['s3:/', bucket, ...segments].join('/'), bucket, prefix }
}

function parseFile(name: string, host: string, path: string): FileLocation {
  if (host !== '') throw invalid(name, 'must have an absolute path, with three slashes as in file:///var/lib/archive')
  let decoded: string
  try {
    decoded = decodeURIComponent(path)
  } catch {
    throw invalid(name, 'has an invalid percent-encoding; write a percent sign as %25')
  }
  const absolute = `/${segmentsOf(name, decoded).join('/')}`
  if (absolute === '/') throw invalid(name, 'must name a directory, as in file:///var/lib/archive')
  // A Windows path starts with its drive letter.
  const directory = absolute.replace(/^\/(?=[A-Za-z]:\/)/, '')
  return { kind: 'file', url: `file://${absolute.replaceAll(/[%?# ]/g, encodeURIComponent)}`, directory }
}

function segmentsOf(name: string, path: string): string[] {
  if (/[\p{Cc}\p{Cs}\\]/u.test(path)) throw invalid(name, 'must not contain control characters or backslashes')
  const segments = path.split('/').filter((segment) => segment !== '')
  if (segments.includes('.') || segments.includes('..')) throw invalid(name, 'must not contain "." or ".." as a path segment')
  return segments
}

function credentialsInUrl(name: string): TidemarkError {
  return invalid(name, 'must not contain credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or use a profile or a role')
}

function invalid(name: string, problem: string): TidemarkError {
  return new TidemarkError('INVALID_CONFIG', `${name} ${problem}`)
}
