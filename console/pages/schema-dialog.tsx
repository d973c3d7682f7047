/** The dialog that checks a schema against a subject, and registers it. */
import { useState } from 'preact/hooks'
import type { SchemaType } from '../../schemas/format.ts'
import type { RegistrySchema, SchemaReference, SubjectVersion } from '../../schemas/registry-api.ts'
import { checkSchema, registerSchema } from '../api/schemas.ts'
import { usePermissions } from '../api/session.ts'
import { Dialog } from '../parts/dialog.tsx'
import { Choice, TextArea, TextField } from '../parts/field.tsx'
import { SCHEMA_FORMATS } from '../parts/format.ts'
import { Problem } from '../parts/notices.tsx'
import { go, hrefOf } from '../parts/route.ts'

interface Props {
  /** The version to start from. Without it, the user names the subject. */
  readonly base?: SubjectVersion
}

type Result = readonly string[] | Error | undefined

export function SchemaButton(props: Props) {
  const [isOpen, setOpen] = useState(false)
  const { allows, canChange } = usePermissions({ subject: props.base?.subject ?? '' })
  const mayRegister = canChange('write', 'subject')
  if (!mayRegister && !allows('read', 'subject')) return null
  const title = mayRegister ? (props.base === undefined ? 'Register schema' : 'New version') : 'Check schema'
  return (
    <>
      <button type="button" class={mayRegister ? 'primary' : undefined} onClick={() => setOpen(true)}>
        {title} …
      </button>
      {isOpen && <SchemaDialog {...props} title={title} mayRegister={mayRegister} onClose={() => setOpen(false)} />}
    </>
  )
}

function SchemaDialog({
  base,
  title,
  mayRegister,
  onClose,
}: Props & { readonly title: string; readonly mayRegister: boolean; readonly onClose: () => void }) {
  const [subject, setSubject] = useState(base?.subject ?? '')
  const [type, setType] = useState<string>(base?.schemaType ?? 'AVRO')
  const [text, setText] = useState(base?.schema ?? '')
  const [references, setReferences] = useState(base?.references?.map((one) => `${one.name}=${one.subject}:${one.version}`).join('\n') ?? '')
  const [checked, setChecked] = useState<{ readonly input: string; readonly result: Result }>()
  const input = [subject, type, text, references].join('\0')
  const schemaOf = (): RegistrySchema => ({ schema: text, schemaType: type as SchemaType, references: parseReferences(references) })
  const check = async (): Promise<false> => {
    try {
      setChecked({ input, result: await checkSchema(subject, schemaOf()) })
    } catch (error) {
      setChecked({ input, result: error as Error })
    }
    return false
  }
  const register = async (): Promise<void> => {
    setChecked(undefined)
    const { version } = await registerSchema(subject, schemaOf())
    go(hrefOf(['schemas', subject], { version }))
  }
  const isIncomplete = subject === '' || text.trim() === ''
  return (
    <Dialog
      title={title}
      action={mayRegister ? 'Register' : 'Check'}
      onAction={mayRegister ? register : check}
      onClose={onClose}
      isDisabled={isIncomplete}
    >
      <div class="row">
        <TextField label="Subject" hint="TOPIC-value" value={subject} onValue={setSubject} />
        <Choice label="Format" value={type} onValue={setType} options={SCHEMA_FORMATS} />
      </div>
      <TextArea label="Definition" rows={10} value={text} onValue={setText} />
      <TextArea
        label="References (optional, one per line)"
        hint="NAME=SUBJECT:VERSION"
        rows={2}
        value={references}
        onValue={setReferences}
      />
      {mayRegister && (
        <button type="button" disabled={isIncomplete} onClick={() => void check()}>
          Check
        </button>
      )}
      {checked?.input === input && <CheckResult subject={subject} result={checked.result} />}
    </Dialog>
  )
}

function CheckResult({ subject, result }: { readonly subject: string; readonly result: Result }) {
  if (result instanceof Error) return <Problem error={result} />
  return (
    <p class={result?.length ? 'notice bad' : 'notice'} role="status">
      <b>
        {result === undefined
          ? `Valid, but ${subject} has no version to compare with.`
          : `${result.length > 0 ? 'Incompatible' : 'Compatible'} with ${subject}.`}
      </b>
      {result?.map((problem) => (
        <span key={problem}>
          <br />
          {problem}
        </span>
      ))}
    </p>
  )
}

/** The version -1 is the latest. */
function parseReferences(text: string): SchemaReference[] {
  return (text.match(/\S.*/g) ?? []).map((line) => {
    const [, name, subject, version = -1] = /^([^=]+)=(.+?)(?::(\d+)|:latest)?$/.exec(line.trim()) ?? []
    if (name === undefined || subject === undefined) throw new Error(`The reference “${line}” is not in the form NAME=SUBJECT:VERSION.`)
    return { name, subject, version: Number(version) }
  })
}
