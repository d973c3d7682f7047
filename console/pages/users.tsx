/** The list of users, and the dialog that creates one. */
import { useState } from 'preact/hooks'
import type { UserDescription } from '../../protocol/gen/tidemark/v1/access.ts'
import { call, type Json } from '../api/call.ts'
import { setPassword } from '../api/passwords.ts'
import { usePermissions } from '../api/session.ts'
import { useLoaded } from '../api/use-loaded.ts'
import { Dialog } from '../parts/dialog.tsx'
import { PasswordField, TextField } from '../parts/field.tsx'
import { matches } from '../parts/filter.tsx'
import { numberOf, plural } from '../parts/format.ts'
import { Loading, Problem } from '../parts/notices.tsx'
import { go, hrefOf } from '../parts/route.ts'
import { type Column, Table } from '../parts/table.tsx'

export type User = Json<UserDescription>

const COLUMNS: readonly Column<User>[] = [
  { title: 'User', isWide: true, value: ({ user }) => user, cell: ({ user }) => <a href={hrefOf(['access', user])}>{user}</a> },
  { title: 'Password', value: passwordOf },
  { title: 'Tokens', value: ({ tokens }) => tokens.map(({ name }) => name).join(', ') || '–' },
  { title: 'ACLs', isNumber: true, value: ({ ruleCount }) => numberOf(ruleCount) },
]

export function passwordOf({ passwords }: User): string {
  return passwords.length === 0 ? 'none' : 'set'
}

export function Users({ searchText }: { readonly searchText: string }) {
  const { value, error } = useLoaded((signal) => call('Access', 'describeUsers', {}, { signal }), [])
  const { canChange } = usePermissions()
  const [isAdding, setAdding] = useState(false)
  if (value === undefined) return error === undefined ? <Loading /> : <Problem error={error} />
  return (
    <>
      <Problem error={error} />
      {canChange('alter', 'cluster') && (
        <div class="bar">
          <button type="button" onClick={() => setAdding(true)}>
            New user …
          </button>
        </div>
      )}
      <Table
        label="Users"
        columns={COLUMNS}
        rows={value.users.filter(({ user }) => matches(user, searchText))}
        keyOf={({ user }) => user}
        empty={searchText === '' ? 'No users yet.' : `No user matches “${searchText}”.`}
      />
      {isAdding && <NewUser users={value.users} onClose={() => setAdding(false)} />}
    </>
  )
}

function NewUser({ users, onClose }: { readonly users: readonly User[]; readonly onClose: () => void }) {
  const [user, setUser] = useState('')
  const [password, setText] = useState('')
  const known = users.find((one) => one.user === user)
  const rules = numberOf(known?.ruleCount)
  const create = async (): Promise<void> => {
    await setPassword(user, password, { ifAbsent: true })
    go(hrefOf(['access', user]))
  }
  return (
    <Dialog
      title="New user"
      action="Create"
      onAction={create}
      onClose={onClose}
      isDisabled={user === '' || password === '' || (known !== undefined && known.passwords.length > 0)}
    >
      <TextField label="Name" value={user} onValue={setUser} />
      <PasswordField label="Password" value={password} onValue={setText} />
      <p role="status">
        {known !== undefined && known.passwords.length > 0
          ? `User ${user} already exists.`
          : rules > 0
            ? `${plural(rules, 'existing ACL')} for this name will apply to the new user.`
            : 'The user can log in, but has no permissions until an ACL grants them.'}
      </p>
    </Dialog>
  )
}
