/** Wraps an operation so that the changes it makes are written to the audit log. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Audit, AuditEvent, AuditedCaller } from './audit.ts'

export type Change = Pick<AuditEvent, 'action' | 'type' | 'name' | 'details'>

export interface ChangeDescriber<Request, Result> {
  /** The change that a request would make. Undefined if there is none, as in a dry run. */
  requested(request: Request): Change | undefined
  /**
   * Returns the change that the operation actually made, judging by its result, or undefined if it made none. If this method is omitted,
   * the requested change is recorded whenever the operation succeeds.
   */
  applied?(requested: Change, result: Result): Change | undefined
}

/**
 * Wraps `operation` so that its change is audited. A forwarded request is not audited, because the node that received it from the client
 * records it.
 */
export function audited<Context extends AuditedCaller & { readonly isForwarded: boolean }, Host, Request, Result>(
  operation: (context: Context, broker: Host, request: Request) => Result | Promise<Result>,
  describer: ChangeDescriber<NoInfer<Request>, NoInfer<Result>>,
): (context: Context, broker: Host & { readonly audit: Audit | undefined }, request: Request) => Promise<Result> {
  return async (context, broker, request) => {
    const { audit } = broker
    const requested = context.isForwarded ? undefined : describer.requested(request)
    if (audit === undefined || requested === undefined) return operation(context, broker, request)
    let change: Change | undefined
    try {
      const result = await operation(context, broker, request)
      change = describer.applied === undefined ? requested : describer.applied(requested, result)
      return result
    } catch (error) {
      change = afterFailure(requested, error)
      throw error
    } finally {
      if (change !== undefined) audit.changed(context, change)
    }
  }
}

/**
 * Returns the audit entry for a change whose request failed but may still have been applied, for example after a timeout. Returns undefined
 * if the error shows that the change was not applied.
 */
export function afterFailure(change: Change, error: unknown): Change | undefined {
  const { outcome, code, retriable } = TidemarkError.from(error)
  const isInterrupted = code === 'INTERNAL' || (retriable && code !== 'INVALID_UPDATE_VERSION')
  if (outcome === undefined ? !isInterrupted : outcome === 'failed') return undefined
  return { ...change, details: `perhaps: ${code}${change.details ? `; ${change.details}` : ''}` }
}
