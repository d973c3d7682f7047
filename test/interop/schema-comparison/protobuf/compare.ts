/** Compares Protobuf with protoc and with Confluent's Python client. */
import { fromBinary, toJsonString } from '@bufbuild/protobuf'
import { type FileDescriptorProto, FileDescriptorProtoSchema, FieldDescriptorProto_Type as Type } from '@bufbuild/protobuf/wkt'
import type { SchemaSource } from '../../../../schemas/format.ts'
import { messagesOf } from '../../../../schemas/protobuf/descriptors.ts'
import { protobufFormat as format } from '../../../../schemas/protobuf/format.ts'
import { serializerOf } from '../../../../schemas/protobuf/serializer.ts'
import { sourceOf as sourceWith } from '../../../schemas/protobuf/support.ts'
import { pick, streamOf } from '../../../support/random.ts'
import type { Comparison, Report } from '../contract.ts'
import { type Files, generate } from './generator.ts'
import { knownAcceptance, knownRefusal } from './known.ts'
import { type Peer, type Sample, startPeer } from './peer.ts'

const NO_PREFIX = Buffer.alloc(0)

export const compare: Comparison = async (seeds, report) => {
  const peer = await startPeer()
  try {
    for (const seed of seeds) {
      const files = generate(seed, false)
      await new Case(seed, peer, report)
        .run(files)
        .catch((error: Error) => report.differ(seed, `${error.message}\n${files.text}\n${files.shared ?? ''}`))
    }
  } finally {
    peer.close()
  }
}

class Case {
  readonly #seed: number
  readonly #peer: Peer
  readonly #report: Report

  constructor(seed: number, peer: Peer, report: Report) {
    this.#seed = seed
    this.#peer = peer
    this.#report = report
  }

  /** Throws at the first difference. */
  async run(files: Files): Promise<void> {
    const accepted = await this.#acceptance('writer', files, (source) => format.prepare(source).text)
    if (accepted === undefined) return
    const { result: text, descriptor } = accepted
    const stored = sourceOf({ ...files, text })
    const serialized = format.serialized(stored)
    const [ours, theirs] = [comparable(serialized), comparable(descriptor)]
    this.#expect('descriptor', ours === theirs, `${ours}\n${theirs}`)
    this.#expect('text of a descriptor', format.prepare(sourceOf({ ...files, text: descriptor })).text === text, text)
    const printed = await this.#peer.call('compile', 'stored', { ...files, text })
    this.#expect('stored text compiles', printed.descriptor !== undefined, `${printed.errors.join()}\n${text}`)
    const indexes = indexesOf(descriptor, true)
    for (const countsAll of [true, false]) {
      const inText = indexesOf(printed.descriptor as string, countsAll)
      const moved = [...indexes].filter(([name, path]) => inText.get(name) !== path)
      this.#expect('message indexes in stored text', moved.length === 0, moved.join(' '))
    }
    const name = pick(streamOf(this.#seed, 'record type'), [...indexes.keys()])
    const payloads = await this.#values(stored, name, {
      text: serialized,
      shared: files.shared && format.serialized(sourceWith(files.shared)),
    })
    await this.#evolution(stored, name, payloads)
  }

  /** Returns a result only if both `action` and protoc accept the schema. */
  async #acceptance<T>(version: 'writer' | 'reader', files: Files, action: (source: SchemaSource) => T) {
    const compiled = this.#peer.call('compile', version, files)
    const [ours] = await Promise.allSettled([(async () => action(sourceOf(files)))()])
    const { errors, descriptor } = await compiled
    const refusal = ours.status === 'rejected' ? String(ours.reason) : undefined
    if ((refusal === undefined) === (descriptor !== undefined))
      this.#report.agree(refusal === undefined ? 'accepted schema' : 'refused schema')
    else {
      const reason = refusal === undefined ? knownAcceptance(files.text, errors) : knownRefusal(files.text, refusal)
      if (reason === undefined)
        throw new Error(`only ${refusal ? 'tidemark' : 'protoc'} refuses the ${version}: ${refusal ?? errors.join()}`)
      this.#report.known(reason)
    }
    return ours.status === 'fulfilled' && descriptor !== undefined ? { result: ours.value, descriptor } : undefined
  }

  async #values(source: SchemaSource, name: string, descriptors: Files): Promise<Buffer[]> {
    const records = await this.#peer.call('write', this.#seed, name)
    const [toJson, fromJson, nameOf] = [format.jsonDecoder(source), format.jsonEncoder(source), format.messageName(source)]
    const codec = serializerOf(source, name)
    const decode = codec.decoderOf(source)
    const samples: Sample[] = []
    for (const [record, { payload: hex, json: protoJson }] of records.entries()) {
      const payload = Buffer.from(hex, 'hex')
      const add = (check: string, bytes: Buffer): void => {
        const length = 1 + payload.readUInt8() / 2
        this.#expect('message indexes', bytes.subarray(0, length).equals(payload.subarray(0, length)), `${check} of ${name}`)
        samples.push({ check, record, payload: bytes.toString('hex') })
      }
      const json = toJson(payload)
      add('decoded JSON written back', fromJson(json, nameOf(payload)))
      add('codec value written back', codec.encode(decode(payload, 0), NO_PREFIX))
      if (protoJson === null) continue
      if (json.includes('"$unknown":""}') && protoJson.includes('"$unknown":')) this.#report.known('a Struct with the key $unknown')
      else {
        add('encoded ProtoJSON', fromJson(protoJson, name))
        if (json.includes('"type_url":"","value":""')) this.#report.known('an Any without a known type is decoded as its fields')
        else samples.push({ check: 'decoded JSON', record, json })
      }
    }
    const results = await this.#peer.call('read', descriptors, samples)
    for (const [at, sample] of samples.entries())
      this.#expect(sample.check, results[at] === true, JSON.stringify([name, records[sample.record], sample]))
    return records.map(({ payload }) => Buffer.from(payload, 'hex'))
  }

  /** No peer has compatibility rules, so a compatible version must prove itself on the records. */
  async #evolution(writer: SchemaSource, name: string, payloads: readonly Buffer[]): Promise<void> {
    const files = generate(this.#seed, true)
    const accepted = await this.#acceptance('reader', files, (reader) => format.incompatibilities(reader, writer))
    if (accepted === undefined || accepted.result.length > 0) return
    if (!indexesOf(accepted.descriptor, true).has(name) && writer.text.includes(` .${name}`))
      return this.#report.known('a message that is the type of a field can be removed')
    const codec = serializerOf(sourceOf(files), name)
    const decode = codec.decoderOf(writer)
    const rewritten = payloads.map((payload) => codec.encode(decode(payload, 0), NO_PREFIX).toString('hex'))
    const [inPython, inCodec] = await this.#peer.call('readEvolved', rewritten)
    const detail = `${name} ${payloads.map((payload) => payload.toString('hex')).join()}\n${files.text}\n${files.shared ?? ''}`
    this.#expect('compatible version in Python', inPython, detail)
    this.#expect('compatible version in the codec', inCodec, detail)
  }

  #expect(check: string, isEqual: boolean, detail: string): void {
    if (!isEqual) throw new Error(`${check}: ${detail}`)
    this.#report.agree(check)
  }
}

function sourceOf({ text, shared }: Files): SchemaSource {
  return sourceWith(text, shared === undefined ? {} : { 'shared.proto': shared })
}

function parse(descriptor: string): FileDescriptorProto {
  return fromBinary(FileDescriptorProtoSchema, Buffer.from(descriptor, 'base64'))
}

/** Ignores the file's name, and the padding of a default's exponent. */
function comparable(descriptor: string): string {
  return toJsonString(FileDescriptorProtoSchema, { ...parse(descriptor), name: '' }).replaceAll('e-0', 'e-')
}

/** The indexes of each `message` declaration. With `countsAll`, map entries and groups also take an index. */
function indexesOf(descriptor: string, countsAll: boolean): Map<string, string> {
  const file = parse(descriptor)
  const messages = messagesOf(file)
  const indexes = new Map(messages.slice(0, file.messageType.length).map(([name], at) => [name, String(at)]))
  for (const [scope, { nestedType, field }] of messages) {
    const groups = field.filter(({ type }) => type === Type.GROUP).map(({ typeName }) => typeName)
    const declared = nestedType.filter(({ name, options }) => !options?.mapEntry && !groups.includes(`.${scope}.${name}`))
    for (const one of declared)
      indexes.set(`${scope}.${one.name}`, `${indexes.get(scope)}.${(countsAll ? nestedType : declared).indexOf(one)}`)
  }
  return indexes
}
