import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import { call, can } from '../../api/index.ts'
import { plural } from '../../format.ts'
import { Button, confirmAction, FormDialog, Select, Text, TextField } from '../../ui/index.ts'
import { addBan } from '../bans/ban.tsx'
import type { ClientKey, Session } from './session.tsx'

interface ActionProps {
  of: ClientKey
  session: Session | undefined
}

const DURATIONS = [
  ['900', '15 minutes'],
  ['3600', '1 hour'],
  ['86400', '1 day'],
  ['604800', '1 week'],
  ['', 'Until the ban is removed'],
] as const

export function ClientActions({ of, session }: ActionProps): VNode {
  const [isBanning, setBanning] = useState(false)
  const mayEnd = can('DELETE /tenants/{tenant}/sessions/{client}')
  const name = <Text value={of.client} mono />
  const disconnect = () =>
    confirmAction({
      title: 'Disconnect this client?',
      message: (
        <>
          The connection of {name} is closed, and the client may reconnect.{' '}
          {session!.persistent ? 'Its session and queue are kept.' : 'Its subscriptions and unsent messages are lost.'}
        </>
      ),
      action: 'Disconnect',
      run: () => call('DELETE /tenants/{tenant}/sessions/{client}', { params: of }),
      done: 'Client disconnected',
    })
  const remove = () =>
    confirmAction({
      title: 'Delete this session?',
      message: (
        <>
          The session of {name} is deleted with {plural(session!.subscriptions, 'subscription')} and{' '}
          {session!.queuedMessages === null ? 'its queue' : plural(session!.queuedMessages, 'queued message')}
          {session!.state === 'online' && ', and the client is disconnected'}. This cannot be undone.
        </>
      ),
      action: 'Delete session',
      run: () => call('DELETE /tenants/{tenant}/sessions/{client}', { params: of, query: { remove: true } }),
      done: 'Session deleted',
    })
  return (
    <>
      {mayEnd && session?.state === 'online' && (
        <Button icon="exit" onClick={disconnect}>
          Disconnect
        </Button>
      )}
      {can('PUT /tenants/{tenant}/bans/{kind}/{value}') && (
        <Button icon="ban" onClick={() => setBanning(true)}>
          Ban
        </Button>
      )}
      {mayEnd && session?.persistent && (
        <Button icon="trash" onClick={remove}>
          Delete session
        </Button>
      )}
      {isBanning && <BanDialog of={of} session={session} onClose={() => setBanning(false)} />}
    </>
  )
}

function BanDialog({ of: { tenant, client }, session, onClose }: ActionProps & { onClose(): void }): VNode {
  // Keep the client id, user and address that the client had when the ban dialog opened. If it reconnects with another
  // user or address meanwhile, the operator still bans what the dialog first showed.
  const [values] = useState({ client, user: session?.user ?? '', address: session?.address ?? '' })
  const [kind, setKind] = useState<keyof typeof values>('client')
  const [seconds, setSeconds] = useState<string>('3600')
  const [reason, setReason] = useState('')
  const kinds = [
    ['client', 'This client id'],
    ['user', 'All clients of its user'],
    ['address', 'All clients at its address'],
  ] as const
  const ban = async () => {
    const body = { reason, seconds: seconds === '' ? null : Number(seconds) }
    await addBan({ scope: tenant, params: { kind, value: values[kind] }, body }, 'Ban added. Remove it under Users.')
  }
  return (
    <FormDialog title="Ban this client?" action="Ban" danger onSubmit={ban} onClose={onClose}>
      <p>Matching clients of this tenant are disconnected, and cannot connect until the ban ends.</p>
      <Select<keyof typeof values>
        label="Applies to"
        hint={<Text value={values[kind]} mono />}
        value={kind}
        options={kinds.filter(([each]) => values[each] !== '')}
        onChange={setKind}
      />
      <Select label="Duration" value={seconds} options={DURATIONS} onChange={setSeconds} />
      <TextField
        label="Reason"
        errors={/: the reason|^"reason"/}
        hint="A note for operators. The client does not see it."
        value={reason}
        onChange={setReason}
      />
    </FormDialog>
  )
}
