/** Parses the XML responses of S3. */
import { parseXml, XmlElement } from '@rgrove/parse-xml'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { ObjectInfo } from './object-store.ts'

export interface ErrorDocument {
  readonly code: string
  readonly message: string
  readonly region: string | undefined
}

/** One page of ListObjectsV2. Keys and prefixes are decoded, and relative to the bucket. */
export interface ListPage {
  readonly objects: readonly ObjectInfo[]
  readonly prefixes: readonly string[]
  /** Undefined on the last page. */
  readonly nextToken: string | undefined
}

/** Returns the root element, or undefined if `body` is not well-formed XML. */
export function parseDocument(body: Buffer): XmlElement | undefined {
  try {
    // CopyObject sends whitespace to keep the connection alive while it runs.
    return parseXml(body.toString().trimStart()).root ?? undefined
  } catch {
    return undefined
  }
}

export function parseError(body: Buffer): ErrorDocument | undefined {
  const root = parseDocument(body)
  const code = root?.name === 'Error' ? textOf(root, 'Code') : undefined
  if (root === undefined || code === undefined) return undefined
  return { code, message: textOf(root, 'Message') ?? '', region: textOf(root, 'Region') }
}

export function parseListPage(root: XmlElement): ListPage {
  // A server that does not support `encoding-type` returns plain keys, and omits this element.
  const decode = textOf(root, 'EncodingType') === 'url' ? decodeKey : (key: string) => key
  const objects = childrenOf(root, 'Contents').map((entry) => ({
    key: decode(requiredText(entry, 'Key')),
    sizeBytes: Number(requiredText(entry, 'Size')),
    modifiedMs: Date.parse(requiredText(entry, 'LastModified')),
  }))
  if (objects.some(({ sizeBytes, modifiedMs }) => Number.isNaN(sizeBytes + modifiedMs))) throw invalidListing('an invalid size or date')
  return {
    objects,
    prefixes: childrenOf(root, 'CommonPrefixes').map((entry) => decode(requiredText(entry, 'Prefix'))),
    nextToken: requiredText(root, 'IsTruncated') === 'true' ? requiredText(root, 'NextContinuationToken') : undefined,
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

function childrenOf(parent: XmlElement, name: string): XmlElement[] {
  return parent.children.filter((child): child is XmlElement => child instanceof XmlElement && child.name === name)
}

function textOf(parent: XmlElement, name: string): string | undefined {
  const text = childrenOf(parent, name)[0]?.text
  return text === '' ? undefined : text
}

function requiredText(parent: XmlElement, name: string): string {
  const text = textOf(parent, name)
  if (text === undefined) throw invalidListing(`no ${name}`)
  return text
}
