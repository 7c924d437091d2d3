import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { can, usePoll, useTenant } from '../../api/index.ts'
import { href } from '../../router.ts'
import { Button, visible } from '../../ui/index.ts'
import { CreateDialog } from './editor.tsx'

const EVERY_MS = 30_000

interface Declaring {
  /** Returns a link to a group's definition, or a button that declares the group. */
  action(subscription: string): VNode | null
  /** Is rendered outside the table, so that it stays open if its row disappears. */
  dialog: VNode | null
}

/** Lets a view of existing groups declare them. */
export function useDeclaring(): Declaring {
  const { data } = usePoll(
    'GET /tenants/{tenant}/declared-groups',
    { params: { tenant: useTenant() } },
    { everyMs: EVERY_MS },
  )
  const [chosen, setChosen] = useState<{ name: string; filter: string } | null>(null)
  const action = (subscription: string): VNode | null => {
    const [prefix, name = '', ...levels] = subscription.split('/')
    if (!data || prefix !== '$share') return null
    if (data.groups.some((each) => each.subscription === subscription))
      return <a href={href(['groups', name])}>Definition</a>
    if (!can('POST /tenants/{tenant}/declared-groups')) return null
    return (
      <Button
        small
        label={`Declare ${visible(subscription)}`}
        onClick={() => setChosen({ name, filter: levels.join('/') })}
      >
        Declare
      </Button>
    )
  }
  return { action, dialog: chosen && <CreateDialog existing={chosen} onClose={() => setChosen(null)} /> }
}
