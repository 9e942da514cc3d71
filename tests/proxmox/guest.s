# A boot sector that increments a counter in the next sector, paced by the timer. It prints a dot after each write, E
# after an I/O error, and X if the disk does not hold its last write.
    .code16
    .globl _start
    .set counter, 0x8000
    .set console, 0xe9
_start:
    xor %ax, %ax
    mov %ax, %ds
    mov %ax, %es
    call read
    mov counter, %esi
round:
    call read
    cmp counter, %esi
    je 1f
    mov $'X', %al
    out %al, $console
1:  inc %esi
    mov %esi, counter
    mov $0x0301, %di
    call transfer
    mov $'.', %al
    out %al, $console
    jmp round

read:
    mov $0x0201, %di
# Repeats the BIOS function in %di until it succeeds, so a fenced guest keeps trying to write.
transfer:
    sti
    hlt
    mov %di, %ax
    mov $counter, %bx
    mov $2, %cx
    mov $0x80, %dx
    int $0x13
    jc 1f
    ret
1:  mov $'E', %al
    out %al, $console
    jmp transfer

    .org 510
    .word 0xaa55
