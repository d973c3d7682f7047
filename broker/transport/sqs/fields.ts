/** Reads the parameters of a request. An unknown parameter is reported and ignored, and null counts as absent. Pure. */
import { isObject, type JsonObject, parseJson } from '../http/json.ts'
import { invalidParameter, quoted, SqsError } from './errors.ts'

export const SECONDS_MAX = { DelaySeconds: 900, VisibilityTimeout: 43_200, WaitTimeSeconds: 20 } as const

type OnUnknown = (name: string) => void

export class Fields {
  readonly #json: JsonObject
  readonly #onUnknown: OnUnknown | undefined

  constructor(json: unknown, subject: string, known: readonly string[], onUnknown?: OnUnknown) {
    if (!isObject(json)) throw wrongType(subject, json, 'an object')
    for (const name in json) if (!known.includes(name)) onUnknown?.(name)
    this.#onUnknown = onUnknown
    this.#json = json
  }

  static parse(body: Buffer, action: string, known: readonly string[], onUnknown?: OnUnknown): Fields {
    let json: unknown
    try {
      json = parseJson(body)
    } catch (error) {
      throw new SqsError('SerializationException', (error as Error).message)
    }
    return new Fields(json, action, known, onUnknown)
  }

  /** Reads an object within the request. */
  nested(json: unknown, subject: string, known: readonly string[]): Fields {
    return new Fields(json, subject, known, this.#onUnknown)
  }

  text(name: string): string | undefined {
    const value = this.#json[name] ?? undefined
    return value === undefined ? undefined : asText(name, value)
  }

  requiredText(name: string): string {
    return this.text(name) || missing(name)
  }

  integer(name: string, min: number, max: number): number | undefined {
    const value = this.#json[name] ?? undefined
    if (value === undefined || (typeof value === 'number' && Number.isInteger(value) && value >= min && value <= max)) return value
    throw invalidParameter(`${name} is ${quoted(value)}, expected a whole number from ${min} to ${max}`)
  }

  durationMs(name: keyof typeof SECONDS_MAX): number | undefined {
    const seconds = this.integer(name, 0, SECONDS_MAX[name])
    return seconds && seconds * 1000
  }

  list(name: string): readonly unknown[] {
    const value = this.#json[name] ?? []
    if (!Array.isArray(value)) throw wrongType(name, value, 'a list')
    return value
  }

  texts(name: string): string[] {
    return this.list(name).map((value) => asText(`an element of ${name}`, value))
  }

  entries(name: string): [string, unknown][] {
    const value = this.#json[name] ?? {}
    if (!isObject(value)) throw wrongType(name, value, 'an object')
    return Object.entries(value)
  }

  textMap(name: string): Map<string, string> {
    return new Map(this.entries(name).map(([key, value]) => [key, asText(`${quoted(key)} in ${name}`, value)]))
  }
}

export function missing(name: string): never {
  throw new SqsError('MissingRequiredParameterException', `${name} is required and must not be empty`)
}

function asText(name: string, value: unknown): string {
  if (typeof value !== 'string') throw wrongType(name, value, 'a string')
  return value
}

function wrongType(name: string, value: unknown, expected: string): SqsError {
  return new SqsError('SerializationException', `${name} is ${quoted(value)}, expected ${expected}`)
}
