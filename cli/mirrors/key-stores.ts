/**
 * Reads certificates and private keys from PEM, JKS and PKCS #12 files. The format is detected from the content, because `keytool` writes
 * PKCS #12 even to a file named `.jks`. Like a PEM file, a store is trusted without an integrity check.
 */
import { createDecipheriv, createHash, createPrivateKey, type KeyObject, pbkdf2Sync, X509Certificate } from 'node:crypto'
import { type BaseBlock, Constructed, fromBER, Integer, ObjectIdentifier } from 'asn1js'
import { decodeText } from '../../protocol/text-files.ts'

export interface KeyStore {
  readonly certificates: X509Certificate[]
  /** Each function decrypts one key. */
  readonly keys: ((passphrase: string) => KeyObject)[]
}

/** The certificates of a PKCS #12 file have an encryption other than PBES2 with AES-256, usually the RC2 of old JDKs. */
export class UnsupportedEncryptionError extends Error {}

const JKS_MAGIC = 0xfeedfeed
const JKS_KEY_ENTRY = 1
const SHA1_BYTES = 20
const DER_SEQUENCE = 0x30

const OID = {
  data: '1.2.840.113549.1.7.1',
  hmacSha256: '1.2.840.113549.2.9',
  aes256: '2.16.840.1.101.3.4.1.42',
  keyBag: '1.2.840.113549.1.12.10.1.1',
  encryptedKeyBag: '1.2.840.113549.1.12.10.1.2',
  certificateBag: '1.2.840.113549.1.12.10.1.3',
}

export function parseKeyStore(bytes: Buffer, password: string): KeyStore {
  if (bytes.readUInt32BE() === JKS_MAGIC) return parseJks(bytes)
  return bytes[0] === DER_SEQUENCE ? parsePkcs12(bytes, password) : parsePem(decodeText(bytes, 'the file'))
}

function parsePem(text: string): KeyStore {
  const store: KeyStore = { certificates: [], keys: [] }
  for (const [, label = '', body = ''] of text.matchAll(/-----BEGIN ([A-Z ]+)-----(.*?)-----END \1-----/gs)) {
    // A value in a properties file has lost its line breaks. The headers of a traditional encrypted key must keep theirs.
    const lines = body.includes(':') ? body.trim() : body.replaceAll(/\s/g, '').replaceAll(/.{64}(?!$)/g, '$&\n')
    const pem = `-----BEGIN ${label}-----\n${lines}\n-----END ${label}-----\n`
    if (label.endsWith('CERTIFICATE')) store.certificates.push(new X509Certificate(pem))
    if (label.endsWith('PRIVATE KEY')) store.keys.push((passphrase) => createPrivateKey({ key: pem, passphrase }))
  }
  return store
}

function parseJks(bytes: Buffer): KeyStore {
  const store: KeyStore = { certificates: [], keys: [] }
  let at = 8
  const take = (length: number): Buffer => bytes.subarray(at, (at += length))
  const uint = (length: number): number => take(length).readUIntBE(0, length)
  for (let entries = uint(4); entries > 0; entries--) {
    const hasKey = uint(4) === JKS_KEY_ENTRY
    take(uint(2) + 8) // the alias and the creation time
    if (hasKey) {
      const encrypted = contentOf(child(decode(take(uint(4))), 1))
      store.keys.push((passphrase) => decryptJksKey(encrypted, passphrase))
    }
    for (let chain = hasKey ? uint(4) : 1; chain > 0; chain--) {
      take(uint(2)) // the certificate type
      store.certificates.push(new X509Certificate(take(uint(4))))
    }
  }
  return store
}

/** The key lies between a salt and a checksum, and is XORed with a chain of SHA-1 digests. */
function decryptJksKey(encrypted: Buffer, passphrase: string): KeyObject {
  const secret = Buffer.from(passphrase, 'utf16le').swap16()
  let digest = encrypted.subarray(0, SHA1_BYTES)
  const key = encrypted.subarray(SHA1_BYTES, -SHA1_BYTES).map((byte, at) => {
    if (at % SHA1_BYTES === 0) digest = createHash('sha1').update(secret).update(digest).digest()
    return byte ^ digest.readUInt8(at % SHA1_BYTES)
  })
  return createPrivateKey({ key: Buffer.from(key), format: 'der', type: 'pkcs8' })
}

/** RFC 7292 defines the structure. */
function parsePkcs12(bytes: Buffer, password: string): KeyStore {
  const store: KeyStore = { certificates: [], keys: [] }
  const bags = childrenOf(decode(contentOf(child(decode(bytes), 1, 1, 0)))).flatMap((info) => {
    const content = child(info, 1, 0)
    return childrenOf(decode(typeOf(info) === OID.data ? contentOf(content) : decryptContent(child(content, 1), password)))
  })
  for (const bag of bags) {
    const [type, value] = [typeOf(bag), child(bag, 1)]
    if (type === OID.certificateBag) store.certificates.push(new X509Certificate(contentOf(child(value, 0, 1, 0))))
    if (type === OID.keyBag || type === OID.encryptedKeyBag)
      store.keys.push((passphrase) => createPrivateKey({ key: contentOf(value), format: 'der', type: 'pkcs8', passphrase }))
  }
  return store
}

function decryptContent(info: BaseBlock, password: string): Buffer {
  const [derivation, cipher] = [child(info, 1, 1, 0), child(info, 1, 1, 1)]
  if (typeOf(cipher) !== OID.aes256 || typeOf(child(derivation, 1, -1)) !== OID.hmacSha256) throw new UnsupportedEncryptionError()
  const [salt, count] = [contentOf(child(derivation, 1, 0)), child(derivation, 1, 1)]
  const key = pbkdf2Sync(password, salt, count instanceof Integer ? count.valueBlock.valueDec : 0, 32, 'sha256')
  const decipher = createDecipheriv('aes-256-cbc', key, contentOf(child(cipher, 1)))
  return Buffer.concat([decipher.update(contentOf(child(info, 2))), decipher.final()])
}

function decode(bytes: Buffer): BaseBlock {
  const { offset, result } = fromBER(bytes)
  if (offset < 0) throw new Error(result.error)
  return result
}

function childrenOf(block: BaseBlock): BaseBlock[] {
  return block instanceof Constructed ? block.valueBlock.value : []
}

/** Descends by one index per level. */
function child(block: BaseBlock, ...path: number[]): BaseBlock {
  return path.reduce((parent, index) => {
    const found = childrenOf(parent).at(index)
    if (found === undefined) throw new Error('an ASN.1 element is missing')
    return found
  }, block)
}

/** The object identifier with which a sequence begins. */
function typeOf(block: BaseBlock): string | undefined {
  const [first] = childrenOf(block)
  return first instanceof ObjectIdentifier ? first.getValue() : undefined
}

function contentOf({ valueBeforeDecodeView, idBlock, lenBlock }: BaseBlock): Buffer {
  return Buffer.from(valueBeforeDecodeView.subarray(idBlock.blockLength + lenBlock.blockLength))
}
