# The boot sector: loads the rest of the program from the boot disk, clears the virtqueue and calls it.
    .code16
    .section .boot, "ax"
    xor %ax, %ax
    mov %ax, %ds
    mov %ax, %es
    mov %ax, %ss
    mov $0x7000, %esp
    mov $disk_address_packet, %si
    mov $0x42, %ah
    int $0x13
    jc failed
    cli
    cld
    xor %al, %al
    mov $queue, %di
    mov $0x7000, %cx
    rep stosb
    calll serve
failed:
    int $0x18

disk_address_packet:
    .word 16, sectors_after_boot, 0x7e00, 0
    .quad 1

    .org 510
    .word 0xaa55

    .section .note.GNU-stack, "", @progbits
