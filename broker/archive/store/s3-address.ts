/** Computes the URLs of S3 requests. */

export interface BucketAddress {
  /** The scheme, host and port. */
  readonly origin: string
  /** `/bucket` for path-style addressing, and empty for virtual-hosted addressing. */
  readonly basePath: string
}

export function bucketAddress(bucket: string, endpoint: string | undefined, region: string): BucketAddress {
  if (endpoint !== undefined) return { origin: endpoint, basePath: `/${bucket}` }
  const host = `s3.${region}.${amazonDomain(region)}`
  // Amazon's wildcard certificate covers only one DNS label, so it does not match a bucket name with dots.
  return /^[a-z0-9-]+$/.test(bucket)
    ? { origin: `https://${bucket}.${host}`, basePath: '' }
    : { origin: `https://${host}`, basePath: `/${bucket}` }
}

function amazonDomain(region: string): string {
  if (region.startsWith('cn-')) return 'amazonaws.com.cn'
  return region.startsWith('eusc-') ? 'amazonaws.eu' : 'amazonaws.com'
}

/** The path of an object, or of the bucket if `key` is undefined. */
export function pathOf({ basePath }: BucketAddress, key: string | undefined): string {
  if (key !== undefined) return `${basePath}/${encodeKey(key)}`
  return basePath === '' ? '/' : basePath
}

export function encodeKey(key: string): string {
  return key.split('/').map(encodeComponent).join('/')
}

/** Returns the query string with its leading `?`, or an empty string. */
export function encodeQuery(query: Readonly<Record<string, string>>): string {
  const pairs = Object.entries(query).map(([name, value]) => `${name}=${encodeComponent(value)}`)
  return pairs.length === 0 ? '' : `?${pairs.join('&')}`
}

/** Signature Version 4 encodes five characters that `encodeURIComponent` does not. */
function encodeComponent(text: string): string {
  return encodeURIComponent(text).replaceAll(/[!'()*]/g, (character) => `%${character.charCodeAt(0).toString(16).toUpperCase()}`)
}
