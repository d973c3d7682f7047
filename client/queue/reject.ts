import { brand } from '../../runtime/identity.ts'

/** Thrown by a handler to dead-letter its job without a retry. */
export class Reject extends Error {
  constructor(reason: string, options?: ErrorOptions) {
    super(reason, options)
    this.name = 'Reject'
  }
}
brand(Reject, 'Reject')
