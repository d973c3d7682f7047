/** The dialogs that declare and delete an exchange, an AMQP queue or a binding. */
import { useState } from 'preact/hooks'
import type { AmqpResource } from '../../protocol/gen/tidemark/v1/amqp.ts'
import { call, type Json } from '../api/call.ts'
import { Dialog } from '../parts/dialog.tsx'
import { confirming, type Previewed, presentEffects } from '../parts/effects.tsx'
import { Choice, TextArea, TextField } from '../parts/field.tsx'
import { PreviewDialog } from '../parts/preview-dialog.tsx'

export type Resource = Json<AmqpResource>

interface Events {
  readonly onClose: () => void
}

const DEFAULTS = {
  vhost: '/',
  name: '',
  type: 'direct',
  source: '',
  destination: '',
  destinationType: 'queue',
  routingKey: '',
  arguments: '',
}
const TYPES = Object.fromEntries(['direct', 'fanout', 'topic', 'headers', 'x-delayed-message'].map((type) => [type, type]))

export function titleOf({ kind, name, source, destinationType, destination, routingKey, argumentsText }: Resource): string {
  if (name !== undefined) return `${kind} ${name}`
  const key = routingKey ? `the key ${routingKey}` : 'an empty key'
  return `binding from ${source} to ${destinationType} ${destination} with ${key}${argumentsText ? ` and the arguments ${argumentsText}` : ''}`
}

export function DeclareResource({ kind, onClose }: Events & { readonly kind: string }) {
  const [fields, setFields] = useState(DEFAULTS)
  const field = (key: keyof typeof DEFAULTS) => ({
    value: fields[key],
    onValue: (value: string) => setFields((last) => ({ ...last, [key]: value })),
  })
  const declare = () => call('Amqp', 'declareAmqp', { resource: { ...fields, kind, arguments: fields.arguments.trim() || '{}' } })
  const required = [fields.vhost, ...(kind === 'binding' ? [fields.source, fields.destination] : [fields.name])]
  return (
    <Dialog title={`New ${kind}`} action="Declare" onAction={declare} onClose={onClose} isDisabled={required.includes('')}>
      <div class="row">
        {kind === 'binding' ? <TextField label="Source exchange" {...field('source')} /> : <TextField label="Name" {...field('name')} />}
        <TextField label="Virtual host" {...field('vhost')} />
      </div>
      {kind === 'exchange' && <Choice label="Type" options={TYPES} {...field('type')} />}
      {kind === 'binding' && (
        <>
          <div class="row">
            <TextField label="Destination" {...field('destination')} />
            <Choice label="Destination type" options={{ queue: 'queue', exchange: 'exchange' }} {...field('destinationType')} />
          </div>
          <TextField label="Routing key" {...field('routingKey')} />
        </>
      )}
      <TextArea label="Arguments (optional, a JSON object)" rows={3} {...field('arguments')} />
      <p>
        {kind === 'binding'
          ? 'The binding applies to new messages.'
          : `The ${kind} is durable. Applications that declare it must use the same settings.`}
      </p>
    </Dialog>
  )
}

export function DeleteResource({ resource, onClose }: Events & { readonly resource: Resource }) {
  const { kind, name, vhost } = resource
  const common = { title: `Delete ${kind}`, action: 'Delete', onClose, isDangerous: true }
  if (name === undefined)
    return (
      <Dialog {...common} onAction={() => call('Amqp', 'deleteAmqp', { resource })}>
        <p>
          This deletes the {titleOf(resource)} in the virtual host <b>{vhost}</b>. Messages that match no other binding become unroutable.
        </p>
      </Dialog>
    )
  return (
    <PreviewDialog<Previewed>
      {...common}
      preview={(signal) => call('Previews', 'deleteAmqpResource', { resource }, { signal })}
      keys={[]}
      present={(previewed) => presentEffects(previewed, name)}
      onAction={(previewed) => call('Previews', 'deleteAmqpResource', { resource, ...confirming(previewed) })}
    />
  )
}
