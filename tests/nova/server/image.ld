/* The start of a boot disk. Variables get pages of their own, because writing near code is slow under emulation. */
OUTPUT_FORMAT(binary)
SECTIONS {
    .bss 0x1000 (NOLOAD) : { *(.bss*) }
    .text 0x7c00 : { *(.boot) *(.text*) *(.rodata*) *(.data*) }
    sectors_after_boot = (SIZEOF(.text) - 1) / 512;
    queue = 0x9000;
    ASSERT(. <= queue, "the program overlaps the virtqueue")
    /DISCARD/ : { *(*) }
}
