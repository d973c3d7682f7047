/** The key and the value of a new record. The node encodes them with the topic's subjects, and the user must confirm any warning. */
import { useState } from 'preact/hooks'
import type { SchemaType } from '../../schemas/format.ts'
import { CallError, httpRequest } from '../api/call.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { TextArea, TextField } from './field.tsx'
import { SCHEMA_FORMATS } from './format.ts'

/** In base64. */
interface Encoded {
  readonly key?: string
  /** Absent for a tombstone. */
  readonly value?: string
}

type Warnings = readonly { readonly message: string; readonly isEncoded: boolean }[]
type Subjects = readonly { readonly part: string; readonly version: number; readonly schemaType?: SchemaType }[]

async function encode<Result>(body: string): Promise<Result> {
  const init = { method: 'POST', headers: { 'content-type': 'application/json' }, body }
  const response = await httpRequest('/console/encode', init).catch(({ code, message }: CallError) => {
    throw new CallError(code, message, 'failed')
  })
  return response.json()
}

/** Debounces the lookup while the user types a topic. */
const DEBOUNCE_MS = 300

async function loadSubjects(topic: string, signal: AbortSignal): Promise<Subjects> {
  await new Promise((resolve) => setTimeout(resolve, DEBOUNCE_MS))
  return topic === '' || signal.aborted ? [] : (await encode<{ subjects: Subjects }>(JSON.stringify({ topic }))).subjects
}

/** A tombstone has a key and no value. */
export function useRecordFields(topic: string, rows: number, isTombstone = false) {
  const [key, setKey] = useState('')
  const [value, setValue] = useState('')
  const [message, setMessage] = useState('')
  const [shown, setShown] = useState<{ readonly request: string; readonly warnings: Warnings }>()
  const subjects = useLoaded((signal) => loadSubjects(topic, signal), [topic], 0).value ?? []
  const isProtobuf = !isTombstone && subjects.some(({ part, schemaType }) => part === 'value' && schemaType === 'PROTOBUF')
  const request = JSON.stringify({
    topic,
    key: key || undefined,
    value: isTombstone ? undefined : value,
    message: (isProtobuf && message) || undefined,
  })
  const hasWarning = shown?.request === request
  /** Resolves with false if it has shown a warning instead of calling `write`. */
  const submit = async (write: (record: Encoded) => Promise<void>): Promise<unknown> => {
    const { warnings, ...record } = await encode<Encoded & { readonly warnings: Warnings }>(request)
    if (warnings.length === 0 || hasWarning) return write(record)
    setShown({ request, warnings })
    return false
  }
  const fields = (
    <>
      <TextField label={isTombstone ? 'Key' : 'Key (optional)'} value={key} onValue={setKey} />
      {!isTombstone && <TextArea label="Value" rows={rows} value={value} onValue={setValue} />}
      {subjects
        .filter(({ part }) => !isTombstone || part === 'key')
        .map(({ part, version, schemaType = 'AVRO' }) => (
          <p key={part} class="faint">
            Enter the {part} as JSON. It is encoded with {topic}-{part} ({SCHEMA_FORMATS[schemaType]}, version {version}).
          </p>
        ))}
      {isProtobuf && <TextField label="Protobuf message (optional)" hint="the first of the schema" value={message} onValue={setMessage} />}
      {hasWarning &&
        shown.warnings.map((warning) => (
          <p key={warning.message} class="notice warn" role="alert">
            <b>Not written yet:</b> {warning.message}. {!warning.isEncoded && 'Consumers that expect a schema cannot read such a record.'}
          </p>
        ))}
    </>
  )
  return { fields, hasWarning, isEmpty: (isTombstone ? key : value) === '', submit }
}
