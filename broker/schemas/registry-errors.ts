/** The errors of the registry's REST API. Clients act on these numbers, whose first three digits are the HTTP status. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { RegistryResponse } from '../../schemas/registry-api.ts'

const CODES = {
  badRequest: 400,
  unknownPath: 404,
  unknownMethod: 405,
  incompatible: 409,
  tooLarge: 413,
  unknownContentType: 415,
  invalidBody: 422,
  unknownSubject: 40401,
  unknownVersion: 40402,
  unknownSchema: 40403,
  subjectDeleted: 40404,
  subjectNotDeleted: 40405,
  versionDeleted: 40406,
  versionNotDeleted: 40407,
  noSubjectLevel: 40408,
  noSubjectMode: 40409,
  invalidSchema: 42201,
  invalidVersion: 42202,
  invalidLevel: 42203,
  invalidMode: 42204,
  notPermitted: 42205,
  referenced: 42206,
  invalidSubject: 42208,
} as const

export type Problem = keyof typeof CODES

export class RegistryError extends Error {
  readonly response: RegistryResponse

  constructor(problem: Problem, message: string) {
    super(message)
    const code = CODES[problem]
    this.response = { status: Number(String(code).slice(0, 3)), body: JSON.stringify({ error_code: code, message }) }
  }
}

/** The response for an error of the registry itself. Throws any other error, which the caller may retry. */
export function responseTo(error: unknown): RegistryResponse {
  if (error instanceof RegistryError) return error.response
  if (TidemarkError.is(error) && error.code === 'INVALID_SCHEMA') return new RegistryError('invalidSchema', error.message).response
  throw error
}
