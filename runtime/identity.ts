/**
 * Type checks for cases in which a plain `instanceof` fails. Jest runs the library in a separate realm (a `node:vm` context), whose classes
 * differ from those that the Node.js built-in modules use. An application can also load two copies of the library.
 */

/** Like `instanceof Error`, but also true for an error from another realm. */
export function isError(value: unknown): value is Error {
  if (value instanceof Error) return true
  const tag = Object.prototype.toString.call(value)
  return tag === '[object Error]' || tag === '[object DOMException]'
}

/** The message of an error, or any other thrown value as a string. */
export function thrownMessage(thrown: unknown): string {
  return isError(thrown) ? thrown.message : String(thrown)
}

/** Makes `instanceof type` true for instances from every copy of the library. Subclasses keep the standard behavior. */
export function brand(type: { readonly prototype: object }, name: string): void {
  const key = Symbol.for(`tidemark.${name}`)
  Object.defineProperty(type.prototype, key, { value: true })
  Object.defineProperty(type, Symbol.hasInstance, {
    value(this: unknown, value: unknown): boolean {
      if (this !== type) return Function.prototype[Symbol.hasInstance].call(this, value)
      return typeof value === 'object' && value !== null && key in value
    },
  })
}
