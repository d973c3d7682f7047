/** Validation of request fields. Every error names the field, its value and the limit. */
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'

/**
 * Throws `LIMIT_EXCEEDED` if a request has more than `max` items. `items` is the plural noun for the error message, such as "partitions".
 */
export function checkCount(items: string, count: number, max: number): void {
  if (count > max) throw new TidemarkError('LIMIT_EXCEEDED', `${count} ${items} in one request, at most ${max} are allowed`)
}

export function checkLength(field: string, text: string, max: number): void {
  if (text.length > max) throw new TidemarkError('INVALID_REQUEST', `${field} has ${text.length} characters, at most ${max} are allowed`)
}

/** Throws `INVALID_REQUEST` unless `value` is between `min` and `max`, inclusive. `NaN` is rejected too. */
export function checkRange(field: string, value: number, min: number, max: number): void {
  if (!(value >= min && value <= max)) throw invalidRequest(`${field} is ${value}, but must be from ${min} to ${max}`)
}

/** The error for a request that was rejected before it had any effect. */
export function invalidRequest(problem: string, code: ErrorCode = 'INVALID_REQUEST'): TidemarkError {
  return new TidemarkError(code, problem, { outcome: 'failed' })
}
