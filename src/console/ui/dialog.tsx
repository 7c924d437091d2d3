import type { ComponentChildren, VNode } from 'preact'
import { useId, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { refreshAll } from '../api/index.ts'
import { route } from '../router.ts'
import { Store, useStore } from '../store.ts'
import { Button } from './button.tsx'
import { Form, TextField } from './form.tsx'
import { visible } from './text.tsx'
import { toast } from './toast.tsx'

interface DialogProps {
  title: ComponentChildren
  wide?: boolean | undefined
  onClose(): void
  children?: ComponentChildren
}

/**
 * A modal dialog that stays open for as long as this component is mounted. The browser keeps the keyboard focus inside
 * the dialog, and restores it when the dialog closes.
 */
export function Dialog({ title, wide, onClose, children }: DialogProps): VNode {
  const element = useRef<HTMLDialogElement>(null)
  const id = useId()
  useLayoutEffect(() => {
    const dialog = element.current!
    dialog.showModal()
    return () => dialog.close()
  }, [])
  // A file input's `cancel` event bubbles.
  const cancel = (event: Event) => event.target === element.current && onClose()
  return (
    <dialog ref={element} class={wide ? 'large' : undefined} aria-labelledby={id} onCancel={cancel}>
      <h2 id={id}>{title}</h2>
      <div class="stack">{children}</div>
      <div class="dialog-close">
        <Button variant="ghost" small icon="close" label="Close" onClick={onClose} />
      </div>
    </dialog>
  )
}

interface FormDialogProps extends DialogProps {
  /** The text of the submit button. */
  action: string
  danger?: boolean
  disabled?: boolean
  /**
   * Called when the user submits the form. If it succeeds, the dialog closes and the page's data is reloaded. If it
   * fails, the dialog shows the error.
   */
  onSubmit(): unknown
  /** Additional buttons, which the dialog shows before its Cancel button. */
  extra?: ComponentChildren
}

export function FormDialog(props: FormDialogProps): VNode {
  const { title, wide, action, danger, disabled = false, onSubmit, onClose, extra, children } = props
  const submit = async () => {
    await onSubmit()
    onClose()
    refreshAll()
  }
  const footer = (
    <>
      {extra}
      <Button onClick={onClose}>Cancel</Button>
      <Button submit variant={danger ? 'danger' : 'primary'} disabled={disabled}>
        {action}
      </Button>
    </>
  )
  return (
    <Dialog title={title} wide={wide} onClose={onClose}>
      <Form onSubmit={submit} footer={footer}>
        {children}
      </Form>
    </Dialog>
  )
}

interface Confirmation {
  title: ComponentChildren
  /** The text of the confirmation dialog. It tells the user what the action does and what will be lost. */
  message: ComponentChildren
  /** The text of the button that runs the action. */
  action: string
  /** If set, the user must type this name to confirm the action. Used for actions that cannot be undone. */
  typed?: string
  run(): Promise<unknown>
  /** The notification text to show after the action has succeeded. */
  done?: string
}

const pending = new Store<Confirmation | null>(null)
// Close any open confirmation dialog when the user navigates to another view.
route.subscribe(() => pending.set(null))

/** Shows a dialog that asks the user to confirm a destructive action, and runs the action if the user confirms. */
export function confirmAction(confirmation: Confirmation): void {
  pending.set(confirmation)
}

export function Confirmations(): VNode | null {
  const confirmation = useStore(pending)
  return confirmation && <ConfirmDialog {...confirmation} />
}

function ConfirmDialog({ title, message, action, typed, run, done }: Confirmation): VNode {
  const [text, setText] = useState('')
  const submit = async () => {
    await run()
    if (done !== undefined) toast(done)
  }
  const isBlocked = typed !== undefined && text !== visible(typed)
  return (
    <FormDialog
      title={title}
      action={action}
      danger
      disabled={isBlocked}
      onSubmit={submit}
      onClose={() => pending.set(null)}
    >
      <div>{message}</div>
      {typed !== undefined && (
        <TextField label={`Type ${visible(typed)} to confirm`} mono value={text} onChange={setText} />
      )}
    </FormDialog>
  )
}
