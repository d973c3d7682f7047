/** Validation of JSON text, for the codec and the JSON encoder. */
import { parseExact, parseNumbers } from '../exact-json.ts'
import type { SchemaSource } from '../format.ts'
import { bundleOf, orInvalidSchema } from './bundle.ts'
import type { Violation } from './constraints.ts'
import { SchemaGraph } from './graph.ts'
import { violationOf } from './validator.ts'

/** A double preserves every number that has at most 15 digits and a two-digit exponent. */
const MAY_ROUND = /[\d.]{16}|\d[eE][+-]?\d{3}/

/** Both methods throw for an invalid document. The error names the field. */
export interface DocumentValidator {
  /** With `allowsNullable`, accepts a document that is valid only with `nullable`. */
  checkWritten(text: string, allowsNullable?: boolean): void
  /**
   * Parses a stored document. It also accepts one that is valid only with `nullable` or at double precision, because producers that
   * validate with ajv, including tidemark 0.3.0, write those. `convert` is used if a double might change a number.
   */
  read(text: string, convert: (rounded: number, source: string) => unknown): unknown
}

export function documentValidator(source: SchemaSource): DocumentValidator {
  const bundle = orInvalidSchema(() => bundleOf(source))
  const exact = orInvalidSchema(() => new SchemaGraph(bundle).forValidation())
  const lenient = new SchemaGraph(bundle, 'nullable', JSON.parse).forValidation()
  let nullable: typeof exact | undefined
  const exactViolation = (text: string, root = exact) => violationOf(root, hasLongNumber(text) ? parseExact(text) : JSON.parse(text))
  return {
    checkWritten(text, allowsNullable = false) {
      const violation = exactViolation(text)
      if (violation === undefined) return
      if (!allowsNullable) throw errorOf(violation)
      const other = exactViolation(text, (nullable ??= new SchemaGraph(bundle, 'nullable').forValidation()))
      if (other !== undefined) throw errorOf(other)
    },
    read(text, convert) {
      const rounded: unknown = JSON.parse(text)
      const violation = violationOf(lenient, rounded)
      if (violation !== undefined && exactViolation(text) !== undefined) throw errorOf(violation)
      return hasLongNumber(text) ? parseNumbers(text, convert) : rounded
    },
  }
}

/** Whether a double may change a number, or be an unsafe integer. Exact parsing is several times slower than this scan. */
function hasLongNumber(text: string): boolean {
  if (!MAY_ROUND.test(text)) return false
  for (const [, number = ''] of text.matchAll(/(?:^|[[,:\s])-?(\d[\d.eE+-]{4,})/g))
    if (MAY_ROUND.test(number) && (String(Number(number)) !== number || Number(number) > Number.MAX_SAFE_INTEGER)) return true
  return false
}

function errorOf({ path, message }: Violation): Error {
  return new Error(`$${path.map((key) => (typeof key === 'number' ? `[${key}]` : `.${key}`)).join('')}: ${message}`)
}
