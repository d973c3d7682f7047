/** Finds the targets of references among the documents of a bundle. A `$ref` is never fetched. */
import { isJsonObject, type JsonObject, sortedJson } from '../exact-json.ts'
import { type Bundle, draftOf, metaSchema } from './bundle.ts'
import { shapeOf } from './keywords.ts'

const DATA_KEYWORDS = new Set(['enum', 'const', 'default', 'examples'])

/** A document, or a subschema with its own base URI. */
export interface Resource {
  readonly base: string
  readonly draft: number
  /** By name. That of a `$recursiveAnchor` is empty. */
  readonly dynamicAnchors: Map<string, JsonObject>
}

export class Resources {
  readonly root: unknown
  private readonly bundle: Bundle
  private readonly urisByName = new Map<string, string>()
  private readonly schemasByUri = new Map<string, unknown>()
  private readonly ambiguousUris = new Set<string>()
  private readonly owners = new Map<unknown, Resource>()

  constructor(bundle: Bundle, parse: (text: string) => unknown) {
    this.bundle = bundle
    this.root = bundle.documents.map(({ name, text, draft }) => this.addDocument(name, parse(text), draft))[0]
  }

  /** The innermost resource that contains the schema. */
  ownerOf(schema: JsonObject): Resource {
    return this.owners.get(schema) as Resource
  }

  target(referrer: JsonObject, reference: string): unknown {
    const owner = this.ownerOf(referrer)
    const [name, fragment] = splitUri(reference)
    const base = name === '' ? owner.base : this.baseOf(name, reference, owner)
    const pointed = fragment.startsWith('#/') ? fragment.split('/').slice(1).reduce(memberOf, this.schemaAt(base)) : undefined
    const json = pointed ?? this.schemaAt(base + fragment)
    if (json === undefined) throw new Error(`the $ref ${base + fragment} is neither in the schema nor among its references`)
    if (typeof json !== 'boolean' && !isJsonObject(json)) throw new Error(`the $ref ${reference} does not point to a schema`)
    // A pointer can lead into data, such as a `default`.
    if (!this.owners.has(json)) this.index(json, this.owners.get(this.schemaAt(base)) ?? owner, true)
    return json
  }

  /** The name of a reference is the literal text of a `$ref`, whatever the base URI, or else the URI that it resolves to. */
  private baseOf(name: string, reference: string, owner: Resource): string {
    const uri = this.urisByName.get(name) ?? this.urisByName.get(reference) ?? this.bundle.resolveUri(owner.base, name)
    if (this.schemasByUri.has(uri)) return uri
    const draft = draftOf(uri) ?? owner.draft
    const meta = this.urisByName.has(uri) ? undefined : metaSchema(uri, draft)
    if (meta !== undefined) this.addDocument(uri, meta, draft)
    return this.urisByName.get(uri) ?? uri
  }

  private schemaAt(uri: string): unknown {
    if (this.ambiguousUris.has(uri)) throw new Error(`the $ref ${uri} is ambiguous, because different schemas have that identifier`)
    return this.schemasByUri.get(uri)
  }

  private identify(uri: string, json: unknown): void {
    const known = this.schemasByUri.get(uri)
    if (known === undefined) this.schemasByUri.set(uri, json)
    else if (!this.ambiguousUris.has(uri) && sortedJson(known) !== sortedJson(json)) this.ambiguousUris.add(uri)
  }

  private addDocument(name: string, json: unknown, draft: number): unknown {
    const base = this.bundle.resolveUri('', (isJsonObject(json) && this.idOf(json, draft)[0]) || splitUri(name)[0])
    this.urisByName.set(name, base)
    this.addResource(json, base, draft)
    return json
  }

  private addResource(json: unknown, base: string, draft: number): void {
    this.identify(base, json)
    const isRecursive = isJsonObject(json) && json.$recursiveAnchor === true
    this.index(json, { base, draft, dynamicAnchors: new Map(isRecursive ? [['', json]] : []) }, true)
  }

  private idOf({ id, $id }: JsonObject, draft: number): [string, string] {
    const uri = (this.bundle.newestDraft > 4 ? $id : undefined) ?? (draft === 4 ? id : undefined)
    return splitUri(typeof uri === 'string' ? uri : '')
  }

  /** A `$ref` can point anywhere, so this also visits unknown keywords. */
  private index(json: unknown, owner: Resource, isSchema: boolean): void {
    if (!isJsonObject(json) && !Array.isArray(json)) return
    this.owners.set(json, owner)
    if (isJsonObject(json)) {
      for (const anchor of [json.$anchor, json.$dynamicAnchor, this.idOf(json, owner.draft)[1].slice(1)])
        if (typeof anchor === 'string' && anchor !== '') this.identify(`${owner.base}#${anchor}`, json)
      if (typeof json.$dynamicAnchor === 'string') owner.dynamicAnchors.set(json.$dynamicAnchor, json)
    }
    for (const [key, child] of Object.entries(json)) {
      if (isSchema && DATA_KEYWORDS.has(key)) continue
      const keywords = isJsonObject(child) ? child : {}
      const [name] = this.idOf(keywords, owner.draft)
      const isMap = isSchema && (shapeOf(key) === 'map of schemas' || key === '$defs' || key === 'definitions')
      if (name === '') this.index(child, owner, !isMap)
      else this.addResource(child, this.bundle.resolveUri(owner.base, name), draftOf(keywords.$schema) ?? owner.draft)
    }
  }
}

/** The URI without its fragment, and the fragment with its `#`. A fragment that denotes the whole resource is dropped. */
export function splitUri(uri: string): [string, string] {
  const hash = uri.indexOf('#')
  return hash < 0 ? [uri, ''] : [uri.slice(0, hash), uri.slice(hash).replace(/^#\/?$/, '')]
}

function memberOf(json: unknown, token: string): unknown {
  const key = token
    .replace(/(%[\da-f]{2})+/gi, decodeURIComponent)
    .replaceAll('~1', '/')
    .replaceAll('~0', '~')
  return typeof json === 'object' && json !== null && Object.hasOwn(json, key) ? (json as JsonObject)[key] : undefined
}
