/**
 * The part of pkijs that the source uses. The build checks the declarations of libraries, and those of pkijs compile only in a browser.
 * `npm run typecheck` checks the source against the real ones.
 */
import type { AsnType } from 'asn1js'

declare class Structure {
  constructor(parameters: { schema: unknown })
  toSchema(): AsnType
}

export class ContentInfo extends Structure {
  static readonly DATA: string
  contentType: string
  content: { getValue(): ArrayBuffer }
}
export class PFX extends Structure {
  authSafe: ContentInfo
}
export class AuthenticatedSafe extends Structure {
  safeContents: ContentInfo[]
}
export class SafeContents extends Structure {
  safeBags: { bagValue: unknown }[]
}
export class CertBag extends Structure {
  certValue: unknown
}
export class PrivateKeyInfo extends Structure {}
export class PKCS8ShroudedKeyBag extends Structure {}
export class EncryptedData extends Structure {
  encryptedContentInfo: { contentEncryptionAlgorithm: { algorithmId: string } }
  decrypt(parameters: { password: ArrayBuffer }): Promise<ArrayBuffer>
}
