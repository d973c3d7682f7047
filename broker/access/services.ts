/** Adds authorization, auditing and quotas to the services that an operation can use. */
import type { NodeServices } from '../membership/services.ts'
import type { Audit } from './audit/audit.ts'
import type { Guard } from './guard.ts'
import type { Quotas } from './quotas.ts'

export interface AccessServices extends NodeServices {
  /** Undefined if authentication is off. Every client then has full access. */
  readonly guard: Guard | undefined
  /** Undefined if auditing is off. */
  readonly audit: Audit | undefined
  readonly quotas: Quotas
}
