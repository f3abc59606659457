# A shared object that takes the place of the kernel's vDSO. The page after it is a `ClockPage`.
.pushsection .rodata.afterimage_vdso, "a"
.balign 16
.globl afterimage_vdso
.hidden afterimage_vdso
afterimage_vdso:
.Lstart:
    .byte 0x7f, 'E', 'L', 'F', 2, 1, 1, 0   # 64 bits, little-endian
    .quad 0
    .short 3, 62                            # ET_DYN, EM_X86_64
    .long 1
    .quad 0, 64, 0                          # entry point, program headers, section headers
    .long 0
    .short 64, 56, 2, 64, 0, 0              # sizes and counts of the headers

    .long 1, 5                              # PT_LOAD, readable and executable
    .quad 0, 0, 0, 4096, 4096, 4096
    .long 2, 4                              # PT_DYNAMIC, readable
    .quad .Ldynamic - .Lstart, .Ldynamic - .Lstart, .Ldynamic - .Lstart
    .quad .Lsymbols - .Ldynamic, .Lsymbols - .Ldynamic, 8

.Ldynamic:
    .quad 14, .Lsoname - .Lstrings          # DT_SONAME
    .quad 4, .Lhash - .Lstart               # DT_HASH
    .quad 5, .Lstrings - .Lstart            # DT_STRTAB
    .quad 6, .Lsymbols - .Lstart            # DT_SYMTAB
    .quad 10, .Lcode - .Lstrings            # DT_STRSZ
    .quad 11, 24                            # DT_SYMENT
    .quad 0x6ffffffc, .Lversions - .Lstart  # DT_VERDEF
    .quad 0x6ffffffd, 2                     # DT_VERDEFNUM
    .quad 0x6ffffff0, .Lversion_of_symbol - .Lstart
    .quad 0, 0

.Lsymbols:
    .quad 0, 0, 0
.irp name, clock_gettime, gettimeofday, time, getcpu
    .long .Lname_\name - .Lstrings
    .short 0x12, 1                          # a global function that is defined
    .quad .L\name - .Lstart, 0
.endr
.Lhash:
    .long 1, 5, 1, 0, 2, 3, 4, 0            # one bucket, whose chain has all symbols
.Lversions:
    .short 1, 1, 1, 1
    .long 0xdeebfa1, 20, 28, .Lsoname - .Lstrings, 0
    .short 1, 0, 2, 1
    .long 0x3ae75f6, 20, 0, .Lversion - .Lstrings, 0
.Lversion_of_symbol:
    .short 0, 2, 2, 2, 2
.Lstrings:
    .byte 0
.Lsoname: .asciz "linux-vdso.so.1"
.Lversion: .asciz "LINUX_2.6"
.irp name, clock_gettime, gettimeofday, time, getcpu
.Lname_\name: .asciz "__vdso_\name"
.endr

.Lcode:
.Lclock_gettime:
    mov eax, {clock_gettime}
    cmp edi, 11
    ja .Lask_tracer
    cmp edi, 10                             # no clock has this ID
    je .Lask_tracer
    mov ecx, {wall_clocks}
    bt ecx, edi
    sbb r8, r8
    call .Lread_clock
    js .Lask_tracer
    mov [rsi], rax
    mov [rsi + 8], rdx
    xor eax, eax
    ret

.Lgettimeofday:
    mov eax, {gettimeofday}
    test rsi, rsi
    jnz .Lask_tracer
    test rdi, rdi
    jz .Lask_tracer
    mov r8, -1
    call .Lread_clock
    js .Lask_tracer
    mov [rdi], rax
    mov eax, edx
    xor edx, edx
    mov ecx, 1000
    div ecx
    mov [rdi + 8], rax
    xor eax, eax
    ret

.Ltime:
    mov eax, {time}
    mov r8, -1
    call .Lread_clock
    js .Lask_tracer
    test rdi, rdi
    jz .Lreturn
    mov [rdi], rax
    ret

.Lgetcpu:
    mov eax, {getcpu}
.Lask_tracer:
    syscall
.Lreturn:
    ret

# r8 is -1 for the wall clock, and else 0. Returns seconds in rax and nanoseconds in rdx. If no free
# read is left, it keeps rax and sets the sign flag.
.Lread_clock:
    lea rcx, [rip + .Lclock_page]
    dec qword ptr [rcx + 8]
    js .Lreturn
    add qword ptr [rcx], {read_ns}
    mov rax, [rcx]
    and r8, [rcx + 16]
    add rax, r8
    xor edx, edx
    mov ecx, 1000000000
    div rcx
    xor ecx, ecx
    ret

.org .Lstart + 4096
.Lclock_page:
.popsection
