/** The dialog that writes one record to a topic. */
import { useState } from 'preact/hooks'
import { writeRecords } from '../api/records.ts'
import { Dialog } from '../parts/dialog.tsx'
import { TextArea } from '../parts/field.tsx'
import { useRecordFields } from '../parts/record-fields.tsx'

export function WriteDialog({ topic, onClose }: { readonly topic: string; readonly onClose: () => void }) {
  const record = useRecordFields(topic, 8)
  const [headers, setHeaders] = useState('')
  const write = (): Promise<unknown> =>
    record.submit(({ key, value }) =>
      writeRecords(topic, [{ ...(key !== undefined && { keyBase64: key }), valueBase64: value, headers: parseHeaders(headers) }]),
    )
  return (
    <Dialog
      title={`Write to ${topic}`}
      action={record.hasWarning ? 'Write anyway' : 'Write'}
      isDangerous={record.hasWarning}
      onAction={write}
      onClose={onClose}
      isDisabled={record.isEmpty}
    >
      {record.fields}
      <TextArea label="Headers (optional, one per line)" rows={3} hint="type=order.paid" value={headers} onValue={setHeaders} />
    </Dialog>
  )
}

/** Parses lines of `name=value`. A name can occur several times. */
function parseHeaders(text: string): Record<string, string[]> {
  const headers = new Map<string, string[]>()
  for (const line of text.split('\n').filter((one) => one.trim() !== '')) {
    const at = line.indexOf('=')
    const name = line.slice(0, Math.max(0, at)).trim()
    if (name === '') throw new Error(`The header “${line}” is not in the form name=value.`)
    headers.set(name, [...(headers.get(name) ?? []), line.slice(at + 1)])
  }
  return Object.fromEntries(headers)
}
