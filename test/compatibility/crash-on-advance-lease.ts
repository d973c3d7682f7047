/** Preloaded into a node (`node --import`). Kills it when it first uses an advance lease, so that it never reports on that lease. */
import { AdvanceDelivery } from '../../broker/queues/leader/advance-delivery.ts'

const { take } = AdvanceDelivery.prototype

AdvanceDelivery.prototype.take = function (...parameters) {
  const taken = take.apply(this, parameters)
  if (taken !== undefined) process.kill(process.pid, 'SIGKILL')
  return taken
}
