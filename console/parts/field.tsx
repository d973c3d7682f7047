/** Labelled form fields: text, password, select and record filter. */
import { useState } from 'preact/hooks'

interface InputProps extends Omit<FieldProps, 'label'> {
  readonly type?: 'text' | 'search' | 'number' | 'datetime-local'
  readonly 'aria-label'?: string
  readonly class?: string
  readonly placeholder?: string | undefined
  readonly min?: number
  readonly step?: number
}

/** An input that keeps what is typed while it has the focus, even if `value` lags behind or is a normalized form of it. */
export function Input({ value, onValue, type = 'text', ...attributes }: InputProps) {
  const [draft, setDraft] = useState<string>()
  const onInput = (typed: string): void => {
    setDraft(typed)
    onValue(typed)
  }
  return (
    <input
      autocomplete="off"
      spellcheck={false}
      {...attributes}
      type={type as 'text'}
      value={draft ?? value}
      onInput={({ currentTarget }) => onInput(currentTarget.value)}
      onBlur={() => setDraft(undefined)}
    />
  )
}

interface FieldProps {
  readonly label: string
  readonly value: string
  readonly onValue: (value: string) => void
}

export function TextField({ label, value, onValue, hint }: FieldProps & { readonly hint?: string }) {
  return (
    <label class="field">
      <span>{label}</span>
      <Input value={value} onValue={onValue} placeholder={hint} />
    </label>
  )
}

export function TextArea({ label, value, onValue, rows, hint }: FieldProps & { readonly rows: number; readonly hint?: string }) {
  return (
    <label class="field">
      <span>{label}</span>
      <textarea
        rows={rows}
        value={value}
        placeholder={hint}
        onInput={({ currentTarget }) => onValue(currentTarget.value)}
        spellcheck={false}
      />
    </label>
  )
}

export function PasswordField({ label, value, onValue }: FieldProps) {
  return (
    <label class="field">
      <span>{label}</span>
      <input type="password" value={value} onInput={({ currentTarget }) => onValue(currentTarget.value)} autocomplete="new-password" />
    </label>
  )
}

export function Choice({ label, value, onValue, options }: FieldProps & { readonly options: Readonly<Record<string, string>> }) {
  return (
    <label class="field">
      <span>{label}</span>
      <select value={value} onChange={({ currentTarget }) => onValue(currentTarget.value)}>
        {Object.entries(options).map(([name, words]) => (
          <option key={name} value={name}>
            {words}
          </option>
        ))}
      </select>
    </label>
  )
}

/** The conditions of a record filter, one per line. */
export function FilterField({ value, onValue }: Omit<FieldProps, 'label'>) {
  return <TextArea label="Filter (optional, one condition per line)" rows={3} hint="header.type=order.*" value={value} onValue={onValue} />
}

/** Splits the text of a `FilterField` into conditions. */
export function conditionsOf(text: string): string[] {
  return text.split('\n').filter((line) => line.trim() !== '')
}
