# The ledger guest: a boot sector that appends a numbered record to each of its DISKS disks on every timer tick
# (18 times a second). The BIOS does not enable the disks' write cache, so a write that completes is synced.
#
# Record N is the Nth block of 4 KiB, filled with a token that is new with each boot. The guest reports on the
# second serial port, in lines of a kind (1 character), a token (8 hex digits) and a record number (4):
#
#   W  the record has been written to all disks
#   B  a listing begins; there is one at boot, and writing continues after the last disk's last record
#   0  the first disk has this record; 1 is the second disk, and so on
#   E  the listing ends
#   X  a disk request failed, and the guest has halted
#
# Keys on the console: `l` lists the records, `b` writes BURST records at full speed, and `q` ends the writes
# on timer ticks.
#
# With ON_CONSOLE, for hosts whose QEMU the test cannot wrap, the guest reports on the console, writes only on
# `b`, shows a login prompt so that it counts as booted, and powers off when the power button is pressed.

        .code16
        .intel_syntax noprefix

        .set RECORD, 0x8000             # the buffer for one record
        .set RECORD_SECTORS, 8
        .set CONSOLE_PORT, 0x3f8
        .if ON_CONSOLE
        .set REPORT_PORT, CONSOLE_PORT
        .else
        .set REPORT_PORT, 0x2f8
        .endif
        .set ACPI_STATUS, 0x600         # followed by the enable and the control register
        .set POWER_BUTTON, 0x100
        .set POWER_OFF, 0x2000
        .set PROMPT_BYTES, 8
        .set LINE_STATUS, 5             # offset of a serial port's status register
        .set TRANSMITTER_READY, 0x20
        .set FIRST_DRIVE, 0x80
        .set READ, 0x42
        .set WRITE, 0x43

        .globl _start
_start: xor ax, ax
        mov ds, ax
        mov es, ax
        mov ss, ax
        mov sp, 0x7c00
        cld
        sti
        rdtsc
        or al, 1                        # zero marks a block without a record
        mov [token], eax

list:   mov al, 'B'
        call report
        mov byte ptr [drive], FIRST_DRIVE
1:      mov word ptr [number], 0
2:      inc word ptr [number]
        mov ah, READ
        call transfer
        mov ebx, [RECORD]
        test ebx, ebx
        jz 3f
        cmp ebx, [RECORD + RECORD_SECTORS * 512 - 4]
        jne 2b                          # a torn record is not listed
        mov al, [drive]
        sub al, FIRST_DRIVE - '0'
        call report_token
        jmp 2b
3:      inc byte ptr [drive]
        cmp byte ptr [drive], FIRST_DRIVE + DISKS
        jb 1b
        mov al, 'E'
        call report
        .if ON_CONSOLE
        mov si, offset prompt
        mov cx, PROMPT_BYTES
1:      lodsb
        call send
        loop 1b
        .endif

idle:   hlt
        .if ON_CONSOLE
        mov dx, ACPI_STATUS + 2
        mov ax, POWER_BUTTON
        out dx, ax
        mov dx, ACPI_STATUS
        in ax, dx
        test ax, POWER_BUTTON
        jz 1f
        mov dx, ACPI_STATUS + 4
        mov ax, POWER_OFF
        out dx, ax
1:
        .endif
        mov bp, [records_per_tick]
        mov dx, CONSOLE_PORT + LINE_STATUS
        in al, dx
        test al, 1
        jz append
        mov dx, CONSOLE_PORT
        in al, dx
        cmp al, 'l'
        je list
        cmp al, 'b'
        jne 1f
        mov bp, BURST
1:      cmp al, 'q'
        jne append
        mov word ptr [records_per_tick], 0

# Appends BP records.
append: dec bp
        js idle
        mov eax, [token]
        mov di, RECORD
        mov cx, RECORD_SECTORS * 512 / 4
        rep stosd
        mov byte ptr [drive], FIRST_DRIVE
1:      mov ah, WRITE
        call transfer
        inc byte ptr [drive]
        cmp byte ptr [drive], FIRST_DRIVE + DISKS
        jb 1b
        mov al, 'W'
        call report
        inc word ptr [number]
        jmp append

# Reads or writes (AH) the current record of the current drive.
transfer:
        movzx ebx, word ptr [number]
        imul ebx, RECORD_SECTORS
        mov [sector], ebx
        mov al, 0
        mov dl, [drive]
        mov si, offset request
        int 0x13
        jc 1f
        ret
1:      mov al, 'X'
        call report
2:      hlt
        jmp 2b

# Reports a line of kind AL, with this boot's token or the one in EBX. The line break comes first, so that a
# line that a crash has cut short cannot run into the next one.
report: mov ebx, [token]
report_token:
        mov dx, REPORT_PORT
        mov ah, al
        mov al, '\n'
        call send
        mov al, ah
        call send
        mov cx, 8
        call hex
        mov bx, [number]
        shl ebx, 16
        mov cx, 4
# Sends the first CX hex digits of EBX to port DX.
hex:    rol ebx, 4
        mov al, bl
        and al, 0xf
        add al, '0'
        cmp al, '9'
        jbe 1f
        add al, 'a' - '9' - 1
1:      call send
        loop hex
        ret

# Sends AL to port DX once it is ready. While a busy agent does not read the console, a byte would replace the last one.
send:   .if ON_CONSOLE
        push ax
        add dx, LINE_STATUS
1:      in al, dx
        test al, TRANSMITTER_READY
        jz 1b
        sub dx, LINE_STATUS
        pop ax
        .endif
        out dx, al
        ret

prompt: .ascii "\nlogin: "
token:  .long 0
number: .word 0
drive:  .byte 0
records_per_tick:
        .word 1 - ON_CONSOLE
# The disk address packet of the BIOS's extended read and write functions.
request:
        .word 16, RECORD_SECTORS, RECORD, 0
sector: .quad 0
