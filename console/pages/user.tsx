/** The page of one user: password, tokens and ACLs. */
import { useState } from 'preact/hooks'
import type { TokenDescription } from '../../protocol/gen/tidemark/v1/access.ts'
import { call, checked, type Json } from '../api/call.ts'
import { setPassword } from '../api/passwords.ts'
import { usePermissions } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Dialog } from '../parts/dialog.tsx'
import { Choice, PasswordField, TextField } from '../parts/field.tsx'
import { numberOf, plural, time } from '../parts/format.ts'
import { Figure, Head, Loading, Problem } from '../parts/notices.tsx'
import { go, hrefOf } from '../parts/route.ts'
import { Secret } from '../parts/secret.tsx'
import { type Column, Table } from '../parts/table.tsx'
import { Rules } from './rules.tsx'
import { passwordOf, type User } from './users.tsx'

type Token = Json<TokenDescription>

const TOKENS: readonly Column<Token>[] = [
  { title: 'Token', isWide: true, value: ({ name }) => name },
  { title: 'Type', value: ({ isAccessKey }) => (isAccessKey ? 'access key' : 'bearer') },
  { title: 'Created', value: ({ createdMs }) => numberOf(createdMs), cell: ({ createdMs }) => time(createdMs) },
  {
    title: 'Expires',
    value: ({ expiresMs }) => numberOf(expiresMs) || Number.POSITIVE_INFINITY,
    cell: ({ expiresMs }) => (numberOf(expiresMs) === 0 ? 'never' : time(expiresMs)),
  },
]

type Change = 'password' | 'token' | 'remove' | { readonly revoked: Token }

export function UserPage({ user }: { readonly user: string }) {
  const load = async (signal: AbortSignal): Promise<User | undefined> =>
    (await call('Access', 'describeUsers', { users: [user] }, { signal })).users[0]
  const { value, error, reload } = useLoaded(load, [user], 0)
  const { canChange } = usePermissions()
  const [change, setChange] = useState<Change>()
  const [newToken, setNewToken] = useState('')
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  const mayChange = canChange('alter', 'cluster')
  const isWildcard = user === '*'
  const revoke: Column<Token> = {
    title: 'Actions',
    value: () => undefined,
    cell: (token) => (
      <button type="button" class="small" aria-label={`Revoke ${token.name}`} onClick={() => setChange({ revoked: token })}>
        Revoke …
      </button>
    ),
  }
  const props = { user: value, onClose: () => setChange(undefined), onDone: reload }
  return (
    <>
      <Head title={isWildcard ? 'All users' : user}>
        {mayChange && !isWildcard && (
          <>
            <button type="button" onClick={() => setChange('password')}>
              New password …
            </button>
            <button type="button" onClick={() => setChange('token')}>
              New token …
            </button>
            <button type="button" onClick={() => setChange('remove')} disabled={value.error !== undefined}>
              Delete …
            </button>
          </>
        )}
      </Head>
      {!isWildcard && (
        <>
          <dl class="figures">
            <Figure label="Password">{passwordOf(value)}</Figure>
          </dl>
          {newToken !== '' && <Secret label="Token" value={newToken} onClose={() => setNewToken('')} />}
          <h2>Tokens</h2>
          <Table
            label="Tokens"
            columns={mayChange ? [...TOKENS, revoke] : TOKENS}
            rows={value.tokens}
            keyOf={({ name }) => name}
            empty="No tokens."
          />
        </>
      )}
      <h2>ACLs</h2>
      <Rules user={user} />
      {change === 'password' && <PasswordDialog {...props} />}
      {change === 'token' && <TokenDialog {...props} onCreated={setNewToken} />}
      {change === 'remove' && <RemoveDialog {...props} />}
      {typeof change === 'object' && <RevokeDialog {...props} token={change.revoked} />}
    </>
  )
}

interface ChangeProps {
  readonly user: User
  readonly onClose: () => void
  readonly onDone: () => void
}

function PasswordDialog({ user: { user, passwords }, onClose, onDone }: ChangeProps) {
  const [password, setText] = useState('')
  const change = async (): Promise<void> => {
    await setPassword(user, password)
    onDone()
  }
  return (
    <Dialog title={`New password for ${user}`} action="Set" onAction={change} onClose={onClose} isDisabled={password === ''}>
      <PasswordField label="Password" value={password} onValue={setText} />
      {passwords.length > 0 && <p>Clients that authenticated with the old password are rejected within a second. Tokens remain valid.</p>}
    </Dialog>
  )
}

const DAY_MS = 86_400_000
const LIFETIMES = { 30: '30 days', 90: '90 days', 365: '1 year', 0: 'no expiry' } as const

function TokenDialog({ user: { user }, onClose, onDone, onCreated }: ChangeProps & { readonly onCreated: (token: string) => void }) {
  const [name, setName] = useState('')
  const [days, setDays] = useState('90')
  const create = async (): Promise<void> => {
    const expiresMs = days === '0' ? 0 : Date.now() + Number(days) * DAY_MS
    onCreated((await call('Access', 'createToken', { user, name, expiresMs })).token)
    onDone()
  }
  return (
    <Dialog title={`New token for ${user}`} action="Create" onAction={create} onClose={onClose} isDisabled={name === ''}>
      <div class="row">
        <TextField label="Name" value={name} onValue={setName} />
        <Choice label="Valid for" value={days} onValue={setDays} options={LIFETIMES} />
      </div>
      <p>The token has all permissions of {user} and is shown only once, when it is created.</p>
    </Dialog>
  )
}

function RevokeDialog({ user: { user }, token: { name }, onClose, onDone }: ChangeProps & { readonly token: Token }) {
  const revoke = async (): Promise<void> => {
    await call('Access', 'removeToken', { user, name })
    onDone()
  }
  return (
    <Dialog title={`Revoke ${name}`} action="Revoke" onAction={revoke} onClose={onClose} isDangerous confirmName={name}>
      <p>Clients that use this token are rejected within a second.</p>
    </Dialog>
  )
}

function RemoveDialog({ user: { user, tokens, ruleCount }, onClose }: ChangeProps) {
  const remove = async (): Promise<void> => {
    checked((await call('Access', 'removeUsers', { users: [user] })).users[0])
    go(hrefOf(['access']))
  }
  return (
    <Dialog title={`Delete ${user}`} action="Delete" onAction={remove} onClose={onClose} isDangerous confirmName={user}>
      <p>
        {plural(tokens.length, 'token')} and {plural(numberOf(ruleCount), 'ACL')} will be deleted with the user. Clients authenticated as{' '}
        {user} are rejected from then on.
      </p>
    </Dialog>
  )
}
