/** Adds authorization, auditing and quotas to the services that an operation can use. */
import type { NodeServices } from '../membership/services.ts'
import type { Audit } from './audit/audit.ts'
import type { Guard } from './guard.ts'
import type { Quotas } from './quotas.ts'

export interface AccessServices extends NodeServices {
  /** Authenticates callers. Undefined if authentication is off, in which case every client has full access. */
  readonly guard: Guard | undefined
  /** The audit log. Undefined if auditing is off. */
  readonly audit: Audit | undefined
  readonly quotas: Quotas
}
