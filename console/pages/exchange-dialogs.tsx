/** The dialogs that declare and delete an exchange, an AMQP queue or a binding. */
import { useState } from 'preact/hooks'
import type { AmqpResource } from '../../protocol/gen/tidemark/v1/amqp.ts'
import { call, type Json } from '../api/call.ts'
import { Dialog } from '../parts/dialog.tsx'
import { Choice, TextArea, TextField } from '../parts/field.tsx'

export type Resource = Json<AmqpResource>

interface Events {
  readonly onDone: () => void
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

const DELETION_EFFECTS: Readonly<Record<string, string>> = {
  exchange: 'Its bindings are deleted too, and publishing to it fails.',
  queue: 'Its messages and bindings are deleted too, and its consumers are cancelled.',
  binding: 'Messages that match no other binding become unroutable.',
}

export function titleOf({ kind, name, source, destination, routingKey }: Resource): string {
  return `${kind} ${name ?? `from ${source} to ${destination}${routingKey && ` with the key ${routingKey}`}`}`
}

export function DeclareResource({ kind, onDone, onClose }: Events & { readonly kind: string }) {
  const [fields, setFields] = useState(DEFAULTS)
  const field = (key: keyof typeof DEFAULTS) => ({
    value: fields[key],
    onValue: (value: string) => setFields((last) => ({ ...last, [key]: value })),
  })
  const declare = () =>
    call('Amqp', 'declareAmqp', { resource: { ...fields, kind, arguments: fields.arguments.trim() || '{}' } }).then(onDone)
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

export function DeleteResource({ resource, onDone, onClose }: Events & { readonly resource: Resource }) {
  const { kind, name, vhost } = resource
  const remove = () => call('Amqp', 'deleteAmqp', { resource }).then(onDone)
  return (
    <Dialog
      title={`Delete ${kind}`}
      action="Delete"
      onAction={remove}
      onClose={onClose}
      isDangerous
      {...(name !== undefined && { confirmName: name })}
    >
      <p>
        This deletes the {titleOf(resource)} in the virtual host <b>{vhost}</b>. {DELETION_EFFECTS[kind]}
      </p>
    </Dialog>
  )
}
