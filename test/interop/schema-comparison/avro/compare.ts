/** Compares tidemark's Avro with Apache Avro for Java and with fastavro. */
import { inspect, isDeepStrictEqual } from 'node:util'
import { avroFormat } from '../../../../schemas/avro/format.ts'
import { parseAvro } from '../../../../schemas/avro/parser.ts'
import { encodePayload, payloadDecoder } from '../../../../schemas/avro/payload.ts'
import { parseExact } from '../../../../schemas/exact-json.ts'
import type { Comparison, Report } from '../contract.ts'
import { ODDITIES, UNIT_CHANGES } from './changes.ts'
import { codecValue, equalsPythonValue, explicitJson, showsValue } from './datum.ts'
import { type Case, generate, type Version } from './generator.ts'
import { knownDifference } from './known.ts'
import { type JavaResult, type Outcome, type PythonResult, type Sample, startPeers } from './peers.ts'

export const compare: Comparison = async (seeds, report) => {
  const { java, python } = await startPeers()
  try {
    for (const seed of seeds) {
      const generated = generate(seed)
      const result = await java.call(generated)
      const checks = new Checks(generated, result, report)
      const [hasWriter, hasReader] = [checks.acceptance('writer'), checks.acceptance('reader')]
      if (!hasWriter) continue
      const evolves = hasReader && !(generated.change in ODDITIES) && generated.change !== 'two versions'
      checks.codec(false)
      checks.codec(true)
      checks.json()
      if (evolves) checks.evolution()
      const payloads = result.samples.map(({ bytes }) => bytes)
      checks.python(await python.call({ writer: generated.writer.standalone, reader: generated.reader.standalone, payloads }), evolves)
    }
  } finally {
    java.stop()
    python.stop()
  }
}

class Checks {
  readonly #case: Case
  readonly #java: JavaResult
  readonly #report: Report

  constructor(generated: Case, java: JavaResult, report: Report) {
    this.#case = generated
    this.#java = java
    this.#report = report
  }

  /** Returns whether both accept the schema. */
  acceptance(role: 'writer' | 'reader'): boolean {
    const ours = this.#check(
      'acceptance',
      () => avroFormat.prepare(this.#case[role]),
      this.#java[role],
      () => true,
    )
    return ours.error === undefined && this.#java[role].error === undefined
  }

  codec(logicalTypes: boolean): void {
    const { writer } = this.#case
    const type = logicalTypes ? parseAvro(writer, { logicalTypes }) : parseAvro(writer)
    const decode = payloadDecoder(type, parseAvro({ ...writer, text: avroFormat.prepare(writer).normalized }))
    const kind = logicalTypes ? 'logical value' : 'value'
    for (const { datum, bytes, blocks } of this.#java.samples) {
      const value = codecValue(datum, logicalTypes)
      this.#check(`decoded ${kind}`, () => decode(this.#payload(logicalTypes ? blocks : bytes), 0), { value })
      this.#check(`encoded ${kind}`, () => encodePayload(type, value, Buffer.alloc(0)), { value: this.#payload(bytes) })
    }
  }

  json(): void {
    const [decode, encode] = [avroFormat.jsonDecoder(this.#case.writer, true), avroFormat.jsonEncoder(this.#case.writer)]
    for (const { datum, bytes } of this.#java.samples) {
      const [payload, json] = [this.#payload(bytes), explicitJson(datum)]
      this.#check(
        'decoded JSON',
        () => decode(payload),
        { value: json },
        (ours) => showsValue(parseExact(ours), datum),
      )
      this.#check('encoded JSON', () => encode?.(json), { value: payload })
      this.#check('JSON round trip', () => encode?.(decode(payload)), { value: payload })
    }
  }

  evolution(): void {
    const { reader, writer, change } = this.#case
    this.#compatibility(reader, writer, this.#java.backward)
    this.#compatibility(writer, reader, this.#java.forward)
    if (change in UNIT_CHANGES)
      this.#check('change of a unit', () => avroFormat.incompatibilities(reader, writer).length > 0, { value: true })
    const decode = payloadDecoder(parseAvro(reader), parseAvro(writer))
    for (const sample of this.#java.samples)
      this.#check('resolved value', () => decode(this.#payload(sample.bytes), 0), resolvedValue(sample))
  }

  /** fastavro reads Java's bytes, which `codec` has compared with tidemark's. */
  python(result: PythonResult, evolves: boolean): void {
    this.#check(
      'acceptance by fastavro',
      () => true,
      result,
      () => true,
    )
    const type = parseAvro(this.#case.writer)
    const [decode, resolve] = [payloadDecoder(type, type), evolves && payloadDecoder(parseAvro(this.#case.reader), type)]
    for (const [at, { decoded, rewritten, resolved }] of (result.value ?? []).entries()) {
      const sample = this.#java.samples[at] as Sample
      const payload = this.#payload(sample.bytes)
      this.#check('value read by fastavro', () => decode(payload, 0), decoded, equalsPythonValue)
      const { bytes, plain } = rewritten.value ?? {}
      if (bytes !== undefined)
        this.#check('value written by fastavro', () => decode(this.#payload(bytes), 0), { value: plain }, equalsPythonValue)
      if (!resolve) continue
      // Where the two disagree, Java is the reference, with which `evolution` has compared this value.
      if (agree(resolvedValue(sample), resolved, equalsPythonValue))
        this.#check('resolved value (fastavro)', () => resolve(payload, 0), resolved, equalsPythonValue, sample)
      else this.#report.known('fastavro and Java resolve a value differently')
    }
  }

  #compatibility(reader: Version, writer: Version, java: Outcome): void {
    const ours = () => {
      const problems = avroFormat.incompatibilities(reader, writer)
      if (problems.length > 0) throw new Error(problems.join('\n'))
      return true
    }
    this.#check('compatibility', ours, java.value === false ? { error: 'incompatible' } : java)
  }

  /** In Confluent's framing, top-level bytes have no length. */
  #payload(base64: string): Buffer {
    const bytes = Buffer.from(base64, 'base64')
    return this.#java.samples[0]?.datum.type === 'bytes' ? bytes.subarray(bytes.findIndex((byte) => byte < 0x80) + 1) : bytes
  }

  /** With `sample`, a difference is classified by Java's equal result. */
  #check<T>(check: string, action: () => T, theirs: Outcome, equals?: (ours: T, theirs: unknown) => boolean, sample?: Sample): Outcome {
    const ours = attempt(action)
    if (agree(ours, theirs, equals)) {
      this.#report.agree(ours.error === undefined ? check : `${check} (refused)`)
      return ours
    }
    const { seed, change, writer, reader } = this.#case
    const reason = knownDifference({
      ...this.#case,
      check,
      ours,
      theirs: sample === undefined ? theirs : resolvedValue(sample),
      java: this.#java,
    })
    const show = (outcome: Outcome) => outcome.error ?? inspect(outcome.value, { depth: null, breakLength: Infinity, compact: true })
    const lines = [
      `${check} (${change})`,
      `tidemark: ${show(ours)}`,
      `expected: ${show(theirs)}`,
      `writer: ${writer.standalone}`,
      `reader: ${reader.standalone}`,
    ]
    if (reason === undefined) this.#report.differ(seed, lines.join('\n  '))
    else this.#report.known(reason)
    return ours
  }
}

function resolvedValue({ resolved }: Sample): Outcome {
  return resolved.value === undefined ? resolved : { value: codecValue(resolved.value, false) }
}

function attempt<T>(action: () => T): Outcome<T> {
  try {
    return { value: action() }
  } catch (error) {
    return { error: (error as Error).message }
  }
}

function agree<T>(a: Outcome<T>, b: Outcome, equals: (a: T, b: unknown) => boolean = isDeepStrictEqual): boolean {
  return a.error === undefined ? b.error === undefined && equals(a.value as T, b.value) : b.error !== undefined
}
