/**
 * Formats the subject of an X.509 certificate as an RFC 2253 string, the way Java's `X500Principal.getName()` and therefore Kafka do.
 *
 * The subject is read from DER, because the parsed form that Node.js provides loses the order and the grouping of the attributes.
 *
 * This module does not use `@peculiar/asn1-x509`, although `tidemark cert create` does. That library decodes an invalid UTF8String as
 * Latin-1, so two different subjects could map to the same principal. Java's format and escaping would have to be implemented here in any
 * case.
 */
import { isAscii, isUtf8 } from 'node:buffer'
import { TidemarkError } from '../../protocol/errors.ts'

export interface DerValue {
  readonly tag: number
  readonly content: Buffer
  /** The complete encoding of the value: tag, length and content. */
  readonly encoded: Buffer
}

const VERSION_TAG = 0xa0

/** The attribute types that RFC 2253 names. All others, such as `emailAddress`, are written as an OID with a hexadecimal value. */
const KEYWORDS: ReadonlyMap<string, string> = new Map([
  ['2.5.4.3', 'CN'],
  ['2.5.4.6', 'C'],
  ['2.5.4.7', 'L'],
  ['2.5.4.8', 'ST'],
  ['2.5.4.9', 'STREET'],
  ['2.5.4.10', 'O'],
  ['2.5.4.11', 'OU'],
  ['0.9.2342.19200300.100.1.1', 'UID'],
  ['0.9.2342.19200300.100.1.25', 'DC'],
])

const STRING_TAGS = { utf8: 0x0c, printable: 0x13, teletex: 0x14, ia5: 0x16, bmp: 0x1e } as const

/**
 * Returns the subject of a DER certificate as an RFC 2253 string, which is empty for an empty subject. Throws `UNAUTHENTICATED` for a
 * malformed encoding.
 */
export function subjectName(certificate: Buffer): string {
  const [signed] = childrenOf(readDer(certificate)[0])
  const [_serial, _algorithm, _issuer, _validity, subject] = childrenOf(signed).filter(({ tag }) => tag !== VERSION_TAG)
  return childrenOf(subject)
    .map((rdn) => childrenOf(rdn).map(formatAttribute).join('+'))
    .toReversed()
    .join(',')
}

/** Splits `bytes` into consecutive DER values. */
export function readDer(bytes: Buffer): DerValue[] {
  const values: DerValue[] = []
  for (let start = 0; start < bytes.length;) {
    const [tag = 0, lengthByte = 0x80] = bytes.subarray(start, start + 2)
    const lengthBytes = lengthByte > 0x80 ? lengthByte - 0x80 : 0
    const contentStart = start + 2 + lengthBytes
    // Neither an indefinite length nor a multi-byte tag occurs in a DER certificate.
    if (lengthByte === 0x80 || (tag & 0x1f) === 0x1f || lengthBytes > 4 || contentStart > bytes.length) throw malformed()
    const end = contentStart + (lengthBytes === 0 ? lengthByte : bytes.readUIntBE(start + 2, lengthBytes))
    if (end > bytes.length) throw malformed()
    values.push({ tag, content: bytes.subarray(contentStart, end), encoded: bytes.subarray(start, end) })
    start = end
  }
  return values
}

function childrenOf(value: DerValue | undefined): DerValue[] {
  if (value === undefined) throw malformed()
  return readDer(value.content)
}

function formatAttribute(attribute: DerValue): string {
  const [type, value] = childrenOf(attribute)
  if (type === undefined || value === undefined) throw malformed()
  const oid = formatOid(type.content)
  const keyword = KEYWORDS.get(oid)
  const text = keyword === undefined ? undefined : decodeString(value)
  return `${keyword ?? oid}=${text === undefined ? `#${value.encoded.toString('hex')}` : escapeValue(text)}`
}

function formatOid(content: Buffer): string {
  const arcs: bigint[] = []
  let arc = 0n
  for (const byte of content) {
    arc = (arc << 7n) | BigInt(byte & 0x7f)
    if (byte >= 0x80) continue
    arcs.push(arc)
    arc = 0n
  }
  // DER packs the first two components (arcs) of an OID into one number.
  const [first = 0n, ...rest] = arcs
  return [...(first < 80n ? [first / 40n, first % 40n] : [2n, first - 80n]), ...rest].join('.')
}

/**
 * Decodes an ASN.1 string value. Returns undefined if the value is not a valid string, because replacing invalid characters would map
 * different values to the same text.
 */
function decodeString({ tag, content }: DerValue): string | undefined {
  switch (tag) {
    case STRING_TAGS.utf8:
      return isUtf8(content) ? content.toString('utf8') : undefined
    case STRING_TAGS.printable:
    case STRING_TAGS.ia5:
      return isAscii(content) ? content.toString('latin1') : undefined
    case STRING_TAGS.teletex:
      return content.toString('latin1')
    case STRING_TAGS.bmp: {
      const text = content.length % 2 === 0 ? Buffer.from(content).swap16().toString('utf16le') : undefined
      return text?.isWellFormed() === true ? text : undefined
    }
    default:
      return undefined
  }
}

/**
 * Escapes an attribute value as Java does. Java escapes more than RFC 2253 requires: every `=` and `#`, and each leading or trailing space
 * or carriage return.
 */
function escapeValue(text: string): string {
  const characters = text.split('')
  const isVisible = (character: string): boolean => character !== ' ' && character !== '\r'
  const [first, last] = [characters.findIndex(isVisible), characters.findLastIndex(isVisible)]
  return characters
    .map((character, at) => {
      if (character === '\0') return '\\00'
      return at < first || at > last || ',=+<>#;"\\'.includes(character) ? `\\${character}` : character
    })
    .join('')
}

function malformed(): TidemarkError {
  return new TidemarkError('UNAUTHENTICATED', 'the subject of the client certificate is not valid DER')
}
