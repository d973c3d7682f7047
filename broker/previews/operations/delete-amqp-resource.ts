/** Previews and confirms the deletion of an exchange or an AMQP queue. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { resourceOf } from '../../exchanges/names.ts'
import { deleteResource } from '../../exchanges/operations/change-topology.ts'
import { listTopology } from '../../exchanges/operations/list-topology.ts'
import type { DeleteAmqpResourceRequest, DeleteAmqpResourceResponse } from '../messages.ts'
import { checkShown, counted, type Effect, previewOf } from '../preview.ts'

export async function deleteAmqpResource(
  context: RequestContext,
  broker: Parameters<typeof listTopology>[1] & Parameters<typeof deleteResource>[1],
  { resource, confirm }: DeleteAmqpResourceRequest,
): Promise<DeleteAmqpResourceResponse> {
  const { kind, name = '', vhost = '/' } = resource ?? {}
  context.access.check('delete', 'topic', resourceOf(vhost, name))
  const isQueue = kind === 'queue'
  const { resources } = await listTopology(context, broker, { vhost, counts: isQueue, texts: true })
  const found = resources.find((one) => one.kind === kind && one.name === name)
  if (found === undefined) throw new TidemarkError('UNKNOWN_AMQP_RESOURCE', `no ${kind} '${name}' in vhost '${vhost}'`)
  const { ready = Number.NaN, unacknowledged = 0, consumers = 0 } = found
  const effects: Effect[] = [{ text: `Deletes the ${kind} ${name} in the virtual host ${vhost}. This cannot be undone.`, loss: 'resource' }]
  const messages = `${counted(ready, 'ready message')} and ${counted(unacknowledged, 'unacknowledged message')}`
  if (isQueue && ready + unacknowledged === 0) effects.push({ text: `It has ${messages}.` })
  else if (isQueue) effects.push({ text: `Discards ${messages}, and any that arrive until you confirm.`, loss: 'messages' })
  if (consumers > 0) effects.push({ text: `Cancels ${counted(consumers, 'consumer')}.`, loss: 'consumers' })
  for (const { source, destinationType, destination, routingKey, argumentsText } of resources) {
    if (!((!isQueue && source === name) || (destinationType === kind && destination === name))) continue
    const selection = `the key "${routingKey}"${argumentsText ? ` and the arguments ${argumentsText}` : ''}`
    const text = `Deletes the binding from ${source} to ${destinationType} ${destination} with ${selection}.`
    effects.push({ text, loss: text })
  }
  if (!context.access.allows('describe', 'topic', '*')) effects.push({ text: 'Bindings that you may not describe are not listed.' })
  if (confirm === undefined) return { preview: previewOf(effects) }
  checkShown(confirm, effects)
  // The deletion itself checks these two conditions again.
  const isUsed = isQueue ? consumers > 0 : broker.view.image.topology.bindingsFrom.has(resourceOf(vhost, name))
  await deleteResource(context, broker, { resource, ifEmpty: ready + unacknowledged === 0, ifUnused: !isUsed })
  return { preview: undefined }
}
