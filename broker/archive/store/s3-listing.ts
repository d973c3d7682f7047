/** Validates and decodes the pages of a bucket listing. */
import type { ListObjectsV2Output } from '@aws-sdk/client-s3'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { ObjectInfo } from './object-store.ts'

/** One page of ListObjectsV2. Keys and prefixes are decoded, and relative to the bucket. */
export interface ListPage {
  readonly objects: readonly ObjectInfo[]
  readonly prefixes: readonly string[]
  /** Undefined on the last page. */
  readonly nextToken: string | undefined
}

export function parseListPage(output: ListObjectsV2Output): ListPage {
  // A server that does not support `encoding-type` returns plain keys, and omits this element.
  const decode = output.EncodingType === 'url' ? decodeKey : (key: string) => key
  const objects = (output.Contents ?? []).map((entry) => ({
    key: decode(required(entry, 'Key')),
    sizeBytes: required(entry, 'Size'),
    modifiedMs: required(entry, 'LastModified').getTime(),
  }))
  if (objects.some(({ sizeBytes, modifiedMs }) => Number.isNaN(sizeBytes + modifiedMs))) throw invalidListing('an invalid size or date')
  return {
    objects,
    prefixes: (output.CommonPrefixes ?? []).map((entry) => decode(required(entry, 'Prefix'))),
    nextToken: required(output, 'IsTruncated') ? required(output, 'NextContinuationToken') : undefined,
  }
}

export function invalidListing(problem: string): TidemarkError {
  return new TidemarkError('ARCHIVE_MISCONFIGURED', `the listing has ${problem}; check that the server supports ListObjectsV2`)
}

/** S3 encodes a space as `+`, and a plus sign as `%2B`. */
function decodeKey(key: string): string {
  try {
    return decodeURIComponent(key.replaceAll('+', ' '))
  } catch {
    throw invalidListing('a key with an invalid percent-encoding')
  }
}

function required<Parent, Name extends keyof Parent & string>(parent: Parent, name: Name): NonNullable<Parent[Name]> {
  const value = parent[name]
  if (value === undefined || value === null || value === '') throw invalidListing(`no ${name}`)
  return value
}
