/**
 * Reads certificates and private keys from PEM, JKS and PKCS #12 files. The format is detected from the content, because `keytool` writes
 * PKCS #12 even to a file named `.jks`. Like a PEM file, a store is trusted without an integrity check.
 */
import { createPrivateKey, type KeyObject, X509Certificate } from 'node:crypto'
import { type AsnType, fromBER, OctetString } from 'asn1js'
import { decrypt, parseJks } from 'jks-js'
import { AuthenticatedSafe, CertBag, ContentInfo, EncryptedData, PFX, PKCS8ShroudedKeyBag, PrivateKeyInfo, SafeContents } from 'pkijs'
import { decodeText } from '../../protocol/text/text-files.ts'

export interface KeyStore {
  readonly certificates: X509Certificate[]
  /** Each function decrypts one key. */
  readonly keys: ((passphrase: string) => KeyObject)[]
}

/** The certificates of a PKCS #12 file have an encryption other than PBES2, usually the RC2 of old JDKs. */
export class UnsupportedEncryptionError extends Error {}

const JKS_MAGIC = 0xfeedfeed
const DER_SEQUENCE = 0x30
const PBES2 = '1.2.840.113549.1.5.13'

export async function parseKeyStore(bytes: Buffer, password: string): Promise<KeyStore> {
  if (bytes.readUInt32BE() === JKS_MAGIC) return readJks(bytes)
  return bytes[0] === DER_SEQUENCE ? readPkcs12(bytes, password) : parsePem(decodeText(bytes, 'the file'))
}

export function parsePem(text: string): KeyStore {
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

function readJks(bytes: Buffer): KeyStore {
  const entries = parseJks(bytes, '')
  return {
    certificates: entries.flatMap((entry) => ('cert' in entry ? entry.cert : entry.chain)).map(({ value }) => new X509Certificate(value)),
    keys: entries
      .filter((entry) => 'chain' in entry)
      .map((entry) => (phrase) => createPrivateKey(decrypt(entry.protectedPrivateKey, phrase))),
  }
}

/** Avoids `PFX.parseInternalValues`, whose fixed limit of ASN.1 elements is too low for a copy of the JDK's trust store. */
async function readPkcs12(bytes: Buffer, password: string): Promise<KeyStore> {
  const store: KeyStore = { certificates: [], keys: [] }
  const { authSafe } = new PFX({ schema: decode(bytes) })
  for (const info of new AuthenticatedSafe({ schema: decode(await contentOf(authSafe, password)) }).safeContents)
    for (const { bagValue: bag } of new SafeContents({ schema: decode(await contentOf(info, password)) }).safeBags) {
      if (bag instanceof CertBag && bag.certValue instanceof OctetString)
        store.certificates.push(new X509Certificate(Buffer.from(bag.certValue.getValue())))
      if (bag instanceof PrivateKeyInfo || bag instanceof PKCS8ShroudedKeyBag)
        store.keys.push((passphrase) =>
          createPrivateKey({ key: Buffer.from(bag.toSchema().toBER()), format: 'der', type: 'pkcs8', passphrase }),
        )
    }
  return store
}

async function contentOf({ contentType, content }: ContentInfo, password: string): Promise<ArrayBuffer> {
  if (contentType === ContentInfo.DATA) return content.getValue()
  const encrypted = new EncryptedData({ schema: content })
  if (encrypted.encryptedContentInfo.contentEncryptionAlgorithm.algorithmId !== PBES2) throw new UnsupportedEncryptionError()
  return encrypted.decrypt({ password: new TextEncoder().encode(password).buffer })
}

function decode(bytes: Buffer | ArrayBuffer): AsnType {
  return fromBER(bytes, { maxNodes: bytes.byteLength, parseEmbedded: false }).result
}
