/** Validation of documents, for the JSON Schema codec. */
import type { SchemaSource } from '../format.ts'
import { compile, orInvalidSchema } from './compiler.ts'

/** Returns a function that throws for an invalid document. The error names the field. */
export function documentValidator(source: SchemaSource): (document: unknown) => void {
  const { validate } = orInvalidSchema(() => compile(source))
  return (document) => {
    const errors = validate(document) ? [] : (validate.errors ?? [])
    if (errors.length === 0) return
    // Of the errors for all branches of a union, the deepest is the most specific.
    const paths = errors.map(({ instancePath, params, message }) => {
      const name: unknown = params.missingProperty ?? params.additionalProperty ?? params.unevaluatedProperty
      return {
        keys: instancePath
          .split('/')
          .slice(1)
          .concat(typeof name === 'string' ? name : []),
        message,
      }
    })
    const { keys, message } = paths.reduce((deepest, each) => (each.keys.length > deepest.keys.length ? each : deepest))
    const path = keys.map((key) => (/^\d+$/.test(key) ? `[${key}]` : `.${key.replaceAll('~1', '/').replaceAll('~0', '~')}`))
    throw new Error(`$${path.join('')}: ${message}`)
  }
}
